apiVersion: v2
name: web
description: A Deployment with its Service and rights, and a Job that runs before each change.
version: 0.1.0
kubeVersion: ">= 1.35.0-0"
