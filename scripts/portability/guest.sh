#!/bin/busybox sh
# The first process in the virtual machine of test.sh. Its arguments are buckets. Its exit ends the machine.
set -eux
/bin/busybox --install -s /bin
mount -t proc proc /proc
mount -t sysfs sysfs /sys
mount -t devtmpfs devtmpfs /dev
grep -q 'KernelPageSize: *16 kB' /proc/self/smaps
echo root:x:0:0::/:/bin/sh >/etc/passwd
echo root:x:0: >/etc/group

for module in failover net_failover virtio_net; do insmod "/$module.ko"; done
ip link set lo up
ip link set eth0 up
ip address add 10.0.2.15/24 dev eth0
# The servers announce loopback addresses. QEMU shows the loopback of its own network namespace as 10.0.2.2.
for port in $(cat /ports); do nc -ll -p "$port" -e nc 10.0.2.2 "$port" & done

ozone mount 127.0.0.1:9862 /mnt &
guard=$!
until [ -d /mnt/s3v ]; do
  kill -0 $guard
  sleep 1
done

for bucket; do
  cmp /content "/mnt/s3v/$bucket/native"
  dd if=/content of="/mnt/s3v/$bucket/emulated" bs=4M conv=fsync
  # A handle that can read too writes through the page cache, here in quarters of a page.
  dd if=/content bs=4k count=9 1<>"/mnt/s3v/$bucket/emulated"
  cmp /content "/mnt/s3v/$bucket/emulated"
done

exec 3>>/mnt/s3v/copies/log
for signal in HUP KILL; do
  echo $signal >&3
  server=$(cat /proc/$guard/task/*/children | tr -d ' ')
  if [ $signal = HUP ]; then
    kill -HUP $guard
  else
    sync /mnt/s3v/copies/log
    kill -KILL "$server"
  fi
  while [ -d "/proc/$server" ]; do sleep 1; done
done
echo end >&3
exec 3>&-
umount /mnt
wait $guard
echo 'the guest has passed'
poweroff -f
