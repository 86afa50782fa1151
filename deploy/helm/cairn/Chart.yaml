apiVersion: v2
name: cairn
description: A replicated message log that speaks the Kafka protocol
type: application
version: 0.4.0
appVersion: 0.4.0
kubeVersion: ">=1.30.0-0"
