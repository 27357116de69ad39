# The versions of Tenants. The first is stored.
versions: [v1]
# The most replicas that a Deployment may have.
replicas: 3
