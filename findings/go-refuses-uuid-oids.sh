#!/usr/bin/env bash
# Go cannot parse a certificate whose non-critical extension has an OID below 2.25, the arc for UUIDs (ITU-T X.667).
# Its limit is 2^31 - 1 for each arc, although the same OID is accepted as a certificate policy.
#
# Expected: a client ignores an unknown non-critical extension, as OpenSSL does. RFC 5280, appendix B, permits the limit.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
micromamba create --quiet --yes --root-prefix "$dir/mamba" --prefix "$dir/env" --channel conda-forge go-nocgo=1.24.4 openssl=3.5.0
export PATH=$dir/env/bin:$PATH GOCACHE=$dir/cache GOTOOLCHAIN=local CGO_ENABLED=0
unset GOROOT

cat >parse.go <<'GO'
package main

import (
	"crypto/x509"
	"fmt"
	"io"
	"os"
)

func main() {
	der, _ := io.ReadAll(os.Stdin)
	_, err := x509.ParseCertificate(der)
	fmt.Println(err)
}
GO
go version
go build parse.go

# probe EXTENSION ERROR
probe() {
  openssl req -x509 -newkey ed25519 -nodes -subj /CN=probe -addext "$1" -keyout key.pem -out cert.pem 2>/dev/null
  openssl verify -CAfile cert.pem cert.pem >/dev/null
  seen=$(openssl x509 -in cert.pem -outform der | ./parse)
  echo "$1: expected <nil>, seen $seen"
  test "$seen" = "$2"
}
uuid=2.25.329800735698586629295641978511506172918
probe 2.999.2147483647=ASN1:NULL '<nil>'
probe 2.999.2147483648=ASN1:NULL 'x509: malformed extension OID field'
probe $uuid=ASN1:NULL 'x509: malformed extension OID field'
probe certificatePolicies=$uuid '<nil>'
