#!/usr/bin/env bash
# Runs containerd and the kubelet in the emulated guest. real_node.py prepares the disk and the working directory.
set -euxo pipefail
hostname real
ip route add default via 10.0.2.2
modprobe --all virtio_blk crc32c_generic ext4 loop
mkdir -p /node /var/lib/{containerd,kubelet} /dev/{pts,shm} /etc/cni/net.d
mount -t ext4 /dev/vda /node
mount --bind /node/containerd /var/lib/containerd
mount --bind /node/kubelet /var/lib/kubelet
mount -t cgroup2 cgroup /sys/fs/cgroup
mount -t devpts devpts /dev/pts
mount -t tmpfs shm /dev/shm
mount --make-rshared /
cp network.conflist /etc/cni/net.d
cat /sys/devices/system/clocksource/*/current_clocksource
# The emulated CPU has little time for garbage collection and statistics.
export PATH=/node/bin:$PATH GOGC=400 GODEBUG=asyncpreemptoff=1
containerd --config containerd.toml &>>containerd.log &
until [[ -S /run/containerd/containerd.sock ]]; do sleep 1; done
kubelet --config kubelet.json --kubeconfig kubeconfig --node-ip 10.0.2.15 --housekeeping-interval 5m &>>kubelet.log
