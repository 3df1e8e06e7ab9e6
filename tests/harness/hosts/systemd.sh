# Boots systemd as the first process of new namespaces. `$0` holds the files of the host, above those of the image `$1`.
# systemd gets its own root, devices and cgroup (`$2`), and read-only kernel settings, so that it cannot change the real machine.
mkdir -p "$0/root"
mount --bind "$0/root" "$0/root"
cd "$0/root"
for top in etc usr var; do
  mkdir -p $top "$0/$top" "$0/work/$top"
  mount -t overlay -o "lowerdir=$1/$top:/$top,upperdir=$0/$top,workdir=$0/work/$top" overlay $top
done
if [ ! -d proc ]; then
  mkdir -p proc sys dev run srv mnt root home "$0/srv"
  mkdir -m 1777 tmp
  for top in bin sbin lib lib64; do ln -s usr/$top $top; done
  rm -rf etc/systemd/system/* etc/rc?.d etc/rc.local etc/fstab etc/machine-id
  tr -d - </proc/sys/kernel/random/uuid >etc/machine-id
  mkdir etc/systemd/system/multi-user.target.wants
  ln -s /lib/systemd/system/remote-fs.target etc/systemd/system/multi-user.target.wants
  for unit in getty.target timers.target systemd-binfmt.service systemd-sysctl.service; do
    ln -s /dev/null etc/systemd/system/$unit
  done
fi
mount --bind "$0/srv" srv
mount -t proc proc proc
mount --bind -o ro proc/sys proc/sys
mount -t sysfs -o ro sysfs sys
mount --bind "$2" sys/fs/cgroup
mount -t tmpfs -o mode=755 tmpfs run
mount -t tmpfs -o mode=755 tmpfs dev
cp -a /dev/null /dev/zero /dev/full /dev/random /dev/urandom /dev/tty /dev/fuse dev
[ ! -e /dev/autofs ] || cp -a /dev/autofs dev
ln -s pts/ptmx dev/ptmx
pivot_root . mnt
umount -l /mnt
mount --make-rshared /
ip route replace default dev eth0
echo 0 >/sys/fs/cgroup/cgroup.procs
echo booted
exec env -i container=test unshare --cgroup setpriv --bounding-set -sys_time,-sys_module,-sys_rawio \
  /lib/systemd/systemd --unit=multi-user.target >/dev/null
