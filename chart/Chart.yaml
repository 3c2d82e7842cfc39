apiVersion: v2
name: conclave
description: An etcd-compatible key-value store whose members replace themselves
type: application
version: 0.4.0
appVersion: "0.4.0"
kubeVersion: ">=1.29.0-0"
keywords: [etcd, key-value, raft]
annotations:
  licenses: Apache-2.0
