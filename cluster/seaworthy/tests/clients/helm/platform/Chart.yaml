apiVersion: v2
name: platform
description: A definition that changes with the release, rights for the whole cluster, and an admission policy.
version: 0.1.0
kubeVersion: ">= 1.35.0-0"
