apiVersion: v2
name: widgets
description: A definition in crds/, and custom resources of it.
version: 0.1.0
kubeVersion: ">= 1.35.0-0"
