#!/bin/sh
# Create ./secrets: the servers' and the clients' certificates, and the gossip key.
# The name in a certificate matters only to curl; the service trusts the certificate itself.
set -e
umask 077
mkdir secrets
for role in server client; do
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 365 -subj "/CN=$role" \
    -addext subjectAltName=IP:127.0.0.1 -keyout "secrets/$role.key" -out "secrets/$role.crt"
done
openssl rand 32 >secrets/gossip
