#!/bin/sh
# Prepares the cluster of $KUBECONFIG for an operator whose webhooks listen on this machine at the port $1. Writes the
# operator's certificate (tls.crt, tls.key) and operator.kubeconfig into the current directory.
set -eu
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1 -subj /CN=authority -keyout ca.key -out ca.crt
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1 -subj /CN=operator -keyout tls.key -out tls.crt \
	-CA ca.crt -CAkey ca.key -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE
sed "s/PORT/$1/; s|AUTHORITY|$(openssl base64 -A <ca.crt)|" "$(dirname "$0")/manifests.yaml" | kubectl apply --server-side -f -
kubectl wait --for=condition=Established crd/sites.operator.example.com --timeout=60s

token=$(kubectl create token sites --namespace operator)
kubectl config view --raw --flatten >operator.kubeconfig
export KUBECONFIG=operator.kubeconfig
kubectl config set-credentials sites --token "$token"
kubectl config set-context --current --user sites
