apiVersion: v2
name: thalweg
description: Thalweg, a Kafka-compatible broker, with its etcd
version: 0.5.0-dev
appVersion: 0.5.0-dev
# Broker ids come from the label apps.kubernetes.io/pod-index.
kubeVersion: ">=1.28.0-0"
