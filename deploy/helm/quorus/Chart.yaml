apiVersion: v2
name: quorus
description: Replicated workflows without a database or a broker
type: application
version: 0.6.0
appVersion: "0.6.0"
kubeVersion: ">=1.27.0-0"
keywords: [workflow, orchestration, raft]
