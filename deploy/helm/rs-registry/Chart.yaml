apiVersion: v2
name: rs-registry
description: A replicated service registry that speaks Eureka's REST protocol
type: application
version: 0.4.0
appVersion: "0.4.0"
# A preStop hook may sleep (1.30) and ordinals may start at 1 (1.27).
kubeVersion: ">=1.30.0-0"
