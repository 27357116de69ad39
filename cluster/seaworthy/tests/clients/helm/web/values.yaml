replicas: 1
tag: "1"
# Verbs that the pods may use on ConfigMaps.
verbs: [get]
# Environment variables of the pods.
env: {GREETING: hello, DEBUG: "true"}
# Command of the hook.
migration: "true"
