# Drives the helper through mount(8). Usage, in a private mount namespace: OZONE OM VOLUME
set -eux
mkdir sbin point auto
trap 'for n in 1 2 3; do umount -licq "$PWD/point" "$PWD/auto" || true; done' EXIT
ln -s "$1" sbin/mount.ozone
ln -s "$1" sbin/mount.fuse.ozone
mount --bind sbin /sbin
refused() { ! "$@"; }

mount -t tmpfs below point
touch point/hidden
echo "$2:/$3/bucket $PWD/point ozone defaults,_netdev,nofail,x-systemd.automount 0 0" >fstab
mount -T fstab -a
mount -T fstab -a
refused mount -T fstab point
test "$(grep -c "$PWD/point fuse.ozone" /proc/mounts)" = 1
test "$(ls point)" = dir
mount -o remount,ro point
refused touch point/dir/new
refused mount -o remount,rw,rights=om point
refused mount -o remount,noallow_other point
refused mount -o remount,snapshots=ro point
refused mount -o remount,subdir=dir point
refused mount -o remount,subdir=bucket point
mount -T fstab -o remount,rw point
touch point/dir/new
sync point
umount point
test "$(ls point)" = hidden

sbin/mount.ozone "$2:/$3" point -o suid,dev,snapshots=ro,subdir=bucket
mount -o remount,snapshots=ro,subdir=bucket point
refused mount -o remount,"subdir=$3/bucket" point
refused grep -E "$PWD/point fuse.ozone .*(nosuid|nodev)" /proc/mounts
umount point

mkfifo pipe
exec 7<>pipe
mount -t autofs -o fd=7,minproto=5,maxproto=5,direct automounter auto || mount --bind auto auto
for source in "$2/$3/bucket/dir" "ofs://$2/$3/bucket/dir" "$2:/$3 -o subdir=bucket/dir"; do
  mount -t fuse.ozone $source auto
  test "$(ls auto)" = new
  umount auto
done
