// A put, a get, a compare-and-swap, a lease and a watch with etcd's Go client.
//
//	go mod init example && go mod tidy && go run . [HOST:PORT]
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const color, alive = "/example/color", "/example/alive"

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	endpoint := "127.0.0.1:2379"
	if len(os.Args) > 1 {
		endpoint = os.Args[1]
	}
	user, password, _ := strings.Cut(os.Getenv("ETCDCTL_USER"), ":")
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{endpoint}, Username: user, Password: password,
		DialTimeout: 10 * time.Second})
	check(err)
	defer client.Close()
	// Without a deadline, a call waits for as long as the cluster is unreachable.
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()

	_, err = client.Put(ctx, color, "red")
	check(err)
	fmt.Println("put:", color)
	got, err := client.Get(ctx, color)
	check(err)
	if len(got.Kvs) == 0 {
		log.Fatal("another client has deleted ", color)
	}
	fmt.Printf("get: %s = %s\n", color, got.Kvs[0].Value)

	// The put happens only if nobody has written the key since the get.
	unchanged := clientv3.Compare(clientv3.ModRevision(color), "=", got.Kvs[0].ModRevision)
	swap, err := client.Txn(ctx).If(unchanged).Then(clientv3.OpPut(color, "green")).Commit()
	check(err)
	fmt.Println("compare-and-swap succeeded:", swap.Succeeded)

	// A service would keep this lease with client.KeepAlive.
	lease, err := client.Grant(ctx, 60)
	check(err)
	_, err = client.Put(ctx, alive, "yes", clientv3.WithLease(lease.ID))
	check(err)
	fmt.Println("put with a lease:", alive)

	// Starting after the revision of the get, the watch misses no change since then.
	changes := client.Watch(ctx, "/example/", clientv3.WithPrefix(), clientv3.WithRev(got.Header.Revision+1))
	_, err = client.Revoke(ctx, lease.ID)
	check(err)
	fmt.Println("revoked the lease")
	for response := range changes {
		check(response.Err())
		for _, event := range response.Events {
			fmt.Printf("watch: %s %s\n", event.Type, event.Kv.Key)
			if event.Type == clientv3.EventTypeDelete && string(event.Kv.Key) == alive {
				return
			}
		}
	}
	log.Fatal("the watch ended early: ", ctx.Err())
}
