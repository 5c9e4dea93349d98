apiVersion: v2
name: thalweg
description: Thalweg, a Kafka-compatible broker, with its etcd
version: 0.5.0
appVersion: 0.5.0
# Broker ids come from the label apps.kubernetes.io/pod-index.
kubeVersion: ">=1.28.0-0"
