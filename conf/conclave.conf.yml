# Conclave: the common settings of one member, each with its default.
#
# The keys are those of etcd's configuration file; `conclave help flags` lists them. Every key
# may be left out, and an unknown key is an error. Flags and CONCLAVE_* variables override this
# file. A change needs a restart, unless its comment says that a reload (SIGHUP) is enough.
# For a cluster of several hosts, `conclave init` or `conclave setup` writes a shorter file.

# ---- Member ----

# Name of this member. At bootstrap it must appear in initial-cluster.
name: 'default'

# Data directory. If empty: $STATE_DIRECTORY, or <name>.etcd in the working directory.
data-dir:

# Directory of the write-ahead log (WAL). If empty: <data-dir>/member/wal.
wal-dir:

# Number of applied entries between compactions of the Raft log. 0 selects the default.
snapshot-count: 10000

# Number of entries that a Raft log compaction keeps for slow followers. 0 selects the default.
snapshot-catchup-entries: 5000

# Interval between the leader's heartbeats, in milliseconds. Set it to about the round-trip time
# between members.
heartbeat-interval: 100

# Time within which an unresponsive leader is replaced, in milliseconds; the election starts after
# four fifths of it. Use the same value on all members: at least 5 heartbeat intervals, at most
# 50000.
election-timeout: 1000

# URLs on which to accept connections from other members.
listen-peer-urls: http://localhost:2380

# URLs on which to accept client connections. Each serves both gRPC and HTTP.
listen-client-urls: http://localhost:2379

# Maximum number of operations in a transaction; at least 1.
max-txn-ops: 128

# Maximum size of a client request in bytes, from 1 to 33554432.
max-request-bytes: 1572864

# Maximum number of concurrent gRPC streams on a client connection. 0 selects the default.
max-concurrent-streams: 4294967295

# Minimum interval that a client must keep between its pings. 0 allows any rate (in etcd it means
# 5m).
grpc-keepalive-min-time: 5s

# Idle time after which the server pings a client connection. 0 disables these pings.
grpc-keepalive-interval: 2h0m0s

# Close the connection if such a ping gets no response within this time. 0 disables the timeout.
grpc-keepalive-timeout: 20s

# ---- Clustering ----

# URLs at which the other members reach this member.
initial-advertise-peer-urls: http://localhost:2380

# URLs at which clients reach this member, as shown in the member list.
advertise-client-urls: http://localhost:2379

# Initial members as NAME=PEER-URL,NAME=PEER-URL,... Used only at bootstrap.
initial-cluster:

# Use new to bootstrap a cluster, or existing to join a running one.
initial-cluster-state: 'new'

# Input to the cluster and member IDs at bootstrap. Give each cluster its own.
initial-cluster-token: 'etcd-cluster'

# Hold a Raft pre-vote before each election, so that a reconnecting member does not disrupt the
# leader.
pre-vote: true

# ---- Profiling, monitoring, logging ----

# Additional URLs that serve /metrics and /health.
listen-metrics-urls:

# Log destinations: a list of default, stdout, stderr, systemd/journal and file paths.
log-outputs: default

# One of debug, info, warn, error, panic and fatal. Per-daemon levels may follow, as in
# info,raftd=debug.
# A reload applies changes.
log-level: info

# Either console (text) or json (one object per line). If empty, logger decides.
log-format:

# Where to record writes, logins, denied requests and administrative changes: off, journal, or the
# path of a file.
audit-log: 'off'

# Rotate the log file and the audit log according to log-rotation-config-json.
enable-log-rotation: false

# Rotation size in MB (maxsize), and the maximum number (maxbackups) and age in days (maxage) of
# rotated files, where 0 means no limit.
log-rotation-config-json: '{"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false, "compress": false}'

# ---- Conclave ----

# Number of gatewayd processes, which serve the clients: 1 to 16.
gateway-count: 1

# With authentication enabled, still let anyone read the member list, status and alarms, as etcd up
# to 3.5 does. Older Patroni needs this.
# A reload applies changes.
auth-open-cluster-info: false

# Web console of this member or proxy, at /console/: on, read-only or off.
console: 'on'

# Text that the web console shows in its header and title, such as production.
console-label:

# Size of the in-memory cache of key-value records, in bytes.
value-cache-bytes: 33554432

# Interval between checkpoints of the key index, which shorten a restart. 0 disables periodic
# checkpoints.
# A reload applies changes.
checkpoint-interval: 5m0s

# Write a checkpoint early after this many entries or key versions, or after a tenth of the number
# of keys if that is more. Each 512 bytes of values count as a version.
# A reload applies changes.
checkpoint-entries: 500000

# Interval at which all data on disk is read and verified in the background. 0 disables the scrub.
scrub-interval: 24h0m0s

# Maximum time that a daemon polls for the next request instead of sleeping, while requests arrive
# that closely together and a CPU is idle. 0 disables polling.
busy-poll: 100us

# Near the quota, compact the oldest history regardless of the retention, and clear the NOSPACE
# alarm once there is room.
# A reload applies changes.
quota-auto-compaction: false

# Cancel a stream's watches if its client reads no pending event for this long. 0 disables the
# timeout.
watch-stall-timeout: 5m0s

# TLS example for https:// URLs. The files are reloaded when they change.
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
