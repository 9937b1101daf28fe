apiVersion: v2
name: rs-registry
description: A highly available, Eureka-compatible service registry
type: application
version: 0.12.0
appVersion: "0.12.0"
# Requires the preStop sleep action (1.30) and StatefulSet start ordinals (1.27).
kubeVersion: ">=1.30.0-0"
