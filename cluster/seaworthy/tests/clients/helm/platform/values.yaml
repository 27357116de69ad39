# The versions of Tenants. The first is stored.
versions: [v1]
# The maximum number of replicas of a Deployment.
replicas: 3
