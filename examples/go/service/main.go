// A service that logs in, registers itself, follows its configuration and campaigns.
//
//	go mod init service && go mod tidy && ETCDCTL_USER=shop:PASSWORD go run . web3
//
// It exits when it loses its lease or its watch, so run it under a supervisor that restarts it.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func followConfig(ctx context.Context, client *clientv3.Client) {
	got, err := client.Get(ctx, "/shop/config")
	check(err)
	var value []byte
	if len(got.Kvs) > 0 {
		value = got.Kvs[0].Value
	}
	fmt.Printf("config: %s\n", value)
	for response := range client.Watch(ctx, "/shop/config", clientv3.WithRev(got.Header.Revision+1)) {
		check(response.Err())
		for _, event := range response.Events {
			fmt.Printf("config: %s\n", event.Kv.Value)
		}
	}
	log.Fatal("the watch has ended")
}

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: service NAME")
	}
	name, ctx := os.Args[1], context.Background()
	config := clientv3.Config{Endpoints: []string{"127.0.0.1:2379"}, DialTimeout: 10 * time.Second}
	if endpoint := os.Getenv("ETCDCTL_ENDPOINTS"); endpoint != "" {
		config.Endpoints[0] = endpoint
	}
	config.Username, config.Password, _ = strings.Cut(os.Getenv("ETCDCTL_USER"), ":")
	client, err := clientv3.New(config)
	check(err)

	// A session is a lease that the client keeps alive.
	session, err := concurrency.NewSession(client, concurrency.WithTTL(10))
	check(err)
	_, err = client.Put(ctx, "/shop/instances/"+name, name, clientv3.WithLease(session.Lease()))
	check(err)
	fmt.Println("registered")

	go followConfig(ctx, client)
	go func() {
		check(concurrency.NewElection(session, "/shop/election/web").Campaign(ctx, name))
		fmt.Println("leading")
	}()

	stop, _ := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	select {
	case <-session.Done():
		log.Fatal("the lease has expired")
	case <-stop.Done():
		check(session.Close())
	}
}
