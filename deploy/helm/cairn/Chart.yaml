apiVersion: v2
name: cairn
description: A replicated message log that speaks the Kafka protocol
type: application
version: 0.1.1
appVersion: 0.1.1
kubeVersion: ">=1.30.0-0"
