apiVersion: v2
name: ika
description: The operator and the CSI driver of ika, a distributed storage system
type: application
version: 0.1.7
appVersion: 0.1.7
kubeVersion: ">=1.33.0-0"
