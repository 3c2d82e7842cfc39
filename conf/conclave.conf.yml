# Conclave: the common settings of one member, each with its default.
#
# The keys are those of etcd's configuration file; `conclave --help` lists all of them. Every key
# may be left out, and an unknown key is an error. Flags and CONCLAVE_* variables win over this
# file. A change needs a restart, unless the text says that a reload (SIGHUP) applies it.
# For a cluster of several hosts, `conclave setup` writes a much shorter file.

# ---- Member ----

# Human-readable name of this member; a key of initial-cluster at birth.
name: 'default'

# Directory of all data; empty: $STATE_DIRECTORY, or <name>.etcd in the working directory.
data-dir:

# Directory of the write-ahead log; empty: <data-dir>/member/wal.
wal-dir:

# Applied entries between two trims of the raft log; 0: the default.
snapshot-count: 10000

# Entries kept behind a trim for slow followers; 0: the default.
snapshot-catchup-entries: 5000

# Milliseconds between heartbeats: about the round trip between members.
heartbeat-interval: 100

# Milliseconds within which a silent leader is replaced; the election starts after four fifths of
# them. At least 5 heartbeats, at most 50000, the same on all members.
election-timeout: 1000

# URLs to listen on for peers.
listen-peer-urls: http://localhost:2380

# URLs to listen on for clients: gRPC and HTTP on one port.
listen-client-urls: http://localhost:2379

# Most operations of one transaction.
max-txn-ops: 128

# Most bytes of one client request.
max-request-bytes: 1572864

# Most gRPC streams of one client connection.
max-concurrent-streams: 4294967295

# Shortest interval at which a client may ping; 0: any (in etcd: five minutes).
grpc-keepalive-min-time: 5s

# Interval of the server's own pings to an idle connection; 0: none.
grpc-keepalive-interval: 2h0m0s

# Wait for the answer to such a ping before the connection is closed; 0: none.
grpc-keepalive-timeout: 20s

# ---- Clustering ----

# This member's peer URLs as the others reach them.
initial-advertise-peer-urls: http://localhost:2380

# This member's client URLs as clients reach them.
advertise-client-urls: http://localhost:2379

# Members at birth: name=url,name=url,...
initial-cluster:

# "new", or "existing" to join a running cluster.
initial-cluster-state: 'new'

# Makes the ids of this cluster unlike those of others.
initial-cluster-token: 'etcd-cluster'

# Ask for votes before disturbing a leader.
pre-vote: true

# ---- Profiling, monitoring, logging ----

# More URLs that serve /metrics and /health.
listen-metrics-urls:

# default, stdout, stderr, systemd/journal or file paths.
log-outputs: default

# debug, info, warn, error, panic or fatal; per daemon: info,raftd=debug.
# A reload applies a change.
log-level: info

# json: one object per line; console: lines of text.
log-format:

# Rename the log file when it is large, and go on with a new one.
enable-log-rotation: false

# From how many MB on, and how many renamed files are kept for how many days (0: all).
log-rotation-config-json: '{"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false, "compress": false}'

# ---- Conclave ----

# gatewayd processes: 1 to 16.
gateway-count: 1

# With authentication enabled, anyone may still read the member list, the status and the alarms, as
# in etcd up to 3.5; Patroni 3.0 needs it.
# A reload applies a change.
auth-open-cluster-info: false

# Bytes of key-value records that stored keeps in memory.
value-cache-bytes: 33554432

# Time between two checkpoints of stored's index; 0: only at stop.
# A reload applies a change.
checkpoint-interval: 5m0s

# Entries, or versions they made, after which a checkpoint is due earlier; at least a tenth of the
# number of keys.
# A reload applies a change.
checkpoint-entries: 500000

# Interval at which all data on disk is read and verified in the background; 0 disables the scrub.
scrub-interval: 24h0m0s

# Longest time that a daemon stays awake for the next request, while requests follow each other
# that closely and a processor is free; 0: it always sleeps.
busy-poll: 100us

# Compact the oldest history when the quota nears, regardless of the retention, and clear the
# NOSPACE alarm once there is room.
# A reload applies a change.
quota-auto-compaction: false

# Watchers of a stream whose client takes nothing for so long while there is something to take are
# canceled; 0: never.
watch-stall-timeout: 5m0s

# An example for https:// URLs. The files are read again when they change.
#client-transport-security:
#  cert-file: /etc/conclave/server.pem
#  key-file: /etc/conclave/server.key
#  client-cert-auth: true
#  trusted-ca-file: /etc/conclave/ca.pem
#peer-transport-security:
#  cert-file: /etc/conclave/peer.pem
#  key-file: /etc/conclave/peer.key
#  client-cert-auth: true
#  trusted-ca-file: /etc/conclave/ca.pem
