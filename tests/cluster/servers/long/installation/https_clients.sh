# Connects to the console at $address with Go, OpenSSL, Java and Chromium. Each trusts only ca.crt.
cd "$(mktemp -d -p /srv)"
ca=/etc/ozone/ca.crt url=https://$address/health
rclone --config '' --ca-cert $ca copyurl --stdout "$url" | grep healthy
openssl s_client -connect "$address" -CAfile $ca -x509_strict -purpose sslserver -verify_return_error </dev/null

keytool -importcert -noprompt -file $ca -keystore roots -storepass secret
echo 'class Get { public static void main(String[] url) throws Exception {
  java.net.URI.create(url[0]).toURL().openStream().transferTo(System.out); } }' >Get.java
java -Djavax.net.ssl.trustStore=roots -Djavax.net.ssl.trustStorePassword=secret Get.java "$url" | grep healthy

mkdir -p /etc/chromium/policies/managed
printf '{"CACertificates": ["%s"]}' "$(grep -v -- ----- $ca | tr -d '\n')" >/etc/chromium/policies/managed/ca.json
HOME=$PWD chromium --headless --no-sandbox --disable-gpu --dump-dom "$url" | grep '"healthy"'
