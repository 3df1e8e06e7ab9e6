# A user's programs. $1 selects one. It runs in a directory with her key, until the file `stop` appears there.
set -eu
. ./key
role=$1 bucket=/mnt/ozone/s3v/ann
trap 'echo $? >$role.ended' EXIT

# Even files are inline, and odd ones have blocks.
content() { seq -f "$1 $2 %g" $(($2 % 2 * 20000 + 10)); }

# Like an SDK behind a balancer, it repeats a request only after a broken connection or a 5xx.
s3() {
  name=$1; shift
  for gateway in $GATEWAYS $GATEWAYS $GATEWAYS; do
    status=$(curl -sS --cacert /etc/ozone/ca.crt --aws-sigv4 aws:amz:us-east-1:s3 -u "$KEY" -w '%{http_code}' \
      -H x-amz-content-sha256:UNSIGNED-PAYLOAD -o $role.got "$@" https://$gateway:9878/ann/$name) || status=broken
    test $status != 200 || return 0
    echo "$(date +%T) $name at $gateway: $status"
    case $status in broken | 5??) ;; *) break ;; esac
  done
  head -c 999 $role.got
  return 1
}

if test $role = verify; then
  for writer in mount s3; do
    for n in $(cat $writer.done); do content $writer $n | cmp - $bucket/$writer-$n; done
  done
  exit
fi

n=0
until test -e stop; do
  n=$((n + 1))
  echo "$(date +%T) $role-$n"
  content $role $n >$role.sent
  # Each writer reads through the other interface, so its own cache cannot answer.
  case $role in
    mount) dd if=mount.sent of=$bucket/mount-$n bs=1M conv=fsync status=none; s3 mount-$n; cmp mount.sent mount.got ;;
    s3) s3 s3-$n -T s3.sent; cmp s3.sent $bucket/s3-$n ;;
    download) s3 large; continue ;;
  esac
  echo $n >>$role.done
  # The pace limits the data that drains and repairs must copy.
  sleep 0.5
done
