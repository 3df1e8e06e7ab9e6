# shellcheck shell=bash
# The step `organisation`: a team's bucket, a sign-in by a token, and revocations that outlast the leader.

readonly ISSUER=https://id.example.com

step_organisation() {
  # Their names differ in each run of a kept site.
  local team=crew$$ issuer=id$$
  # Debian's rclone is too old to read a token from a file.
  on 1 install /run/tools/s3-clients/bin/rclone /run/site/rclone
  on 1 make_token "$issuer"
  on 1 ozone group add "$team" ann bob --bucket "$team"
  on 1 ozone issuer add "$issuer" "$ISSUER/$issuer" --audience ozone --user-claim sub --keys /run/site/keys.json
  on 1 ozone issuer map "$issuer" groups=analysts --group "$team"

  as bob $NEW as_bob 2 rclone_save "$team/by-key"
  as bob $OLD by_token 3 rclone_save "$team/by-token"
  as ann $OLD at_gateway 1 rclone_has "$team/by-token"
  as bob $NEW by_token 2 rclone_has "$team/by-key"

  on 1 lead_from 1
  on 1 ozone group leave "$team" bob
  on 1 ozone user disable "cy@$issuer"
  team_is_ann_alone "$team"
  on 1 kill_om
  eventually as ann $OLD at_gateway 2 rclone_has "$team/by-key"
  team_is_ann_alone "$team"
  eventually on 1 ozone doctor
}

team_is_ann_alone() {
  refuses 403 as bob $NEW as_bob 2 rclone_has "$1/by-key"
  refuses disabled as bob $OLD exchange_token 3
  as ann $OLD at_gateway 3 rclone_has "$1/by-token"
}

# Its supervisor starts it again.
kill_om() { pkill -KILL --parent "$(</var/lib/ozone/run/om.pid)"; }

base64url() { basenc --base64url -w 0 | tr -d =; }

# Plays the issuer $1: writes its public key, and a token of the analyst Cy.
make_token() {
  local text modulus
  openssl genrsa -out issuer.key 2048
  modulus=$(openssl rsa -in issuer.key -noout -modulus | cut -d= -f2 | basenc -d --base16 | base64url)
  echo "{\"keys\": [{\"kty\": \"RSA\", \"kid\": \"one\", \"e\": \"AQAB\", \"n\": \"$modulus\"}]}" >"$SHARED/keys.json"
  text=$(printf '{"alg":"RS256","kid":"one"}' | base64url).$(
    printf '{"iss":"%s","aud":"ozone","sub":"cy","groups":["analysts"],"iat":%d,"exp":%d}' \
      "$ISSUER/$1" "$EPOCHSECONDS" $((EPOCHSECONDS + 3600)) | base64url
  )
  printf %s "$text.$(printf %s "$text" | openssl dgst -sha256 -sign issuer.key | base64url)" >"$SHARED/token"
}

# Runs a command at the gateway of the manager $1, with Bob's key.
as_bob() { KEYS=bob.keys at_gateway "$@"; }

# The same without a key: the client exchanges the token.
by_token() {
  export AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE=$SHARED/token AWS_CONTAINER_CREDENTIALS_FULL_URI=https://$NET.$1:9878/_sts/self
  export AWS_ENDPOINT_URL=https://$NET.$1:9878 SSL_CERT_FILE=/etc/ozone/ca.crt
  "${@:2}"
}

exchange_token() {
  curl --fail-with-body -sS --cacert /etc/ozone/ca.crt -H "Authorization: $(<"$SHARED/token")" "https://$NET.$1:9878/_sts/self"
}

rclone_save() { content | run_rclone rcat --s3-no-check-bucket ":s3:$1"; }

rclone_has() { run_rclone cat ":s3:$1" | cmp - <(content); }
