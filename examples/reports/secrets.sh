#!/bin/sh
# Create ./secrets: the cluster's key, and the servers' and the clients' certificates for a year.
set -e
if [ $# -gt 0 ]; then
  echo "usage: $0 (creates ./secrets, with the cluster's key and the certificates)"
  case $1 in -h | --help) exit 0 ;; *) exit 2 ;; esac
fi
mkdir -m 700 secrets
cd secrets
(umask 077; openssl rand -hex 32 >key)
for role in server client; do
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 365 \
    -subj /CN=$role -addext subjectAltName=DNS:$role -keyout $role.key -out $role.crt
done
# The folder keeps other users out. Compose mounts each file as it is, for the container's user.
chmod 644 ./*
