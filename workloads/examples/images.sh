#!/usr/bin/env bash
# Builds substitutes for the examples' images from Debian packages, for machines without registry access.
#
#   ./images.sh DIRECTORY    writes agnhost.tar, busybox.tar, git.tar, nautilus.tar, nginx.tar,
#                            pause.tar and socat.tar, as `docker save` does
#   ./images.sh DIRECTORY TAG=PROGRAM...    writes an image for each program instead, with glibc
#
# The images contain the programs that the examples call, under the same names. Needs Debian, apt-get, dpkg-deb and
# python3, but not root.
set -euo pipefail
folder=$(realpath --canonicalize-missing "${1:?usage: ./images.sh DIRECTORY}")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$folder" "$work/packages"

# unpack ROOT PACKAGE...
unpack() {
  local root=$1 package
  shift
  mkdir -p "$root"
  for package in "$@"; do
    compgen -G "$work/packages/${package}_*.deb" >/dev/null ||
      (cd "$work/packages" && apt-get -qq -o APT::Sandbox::User="$(id -un)" download "$package" >/dev/null)
    dpkg-deb -x "$work"/packages/"${package}"_*.deb "$root"
  done
  rm -rf "$root"/usr/share/{doc,man,locale,lintian,bash-completion,info}
}

# save NAME TAG,... ROOT ENTRYPOINT-JSON CMD-JSON: one layer, its configuration and the manifest
save() {
  python3 - "$folder/$1.tar" "$2" "$3" "$4" "$5" <<'PYTHON'
import hashlib, io, json, sys, tarfile
path, tags, root, entrypoint, command = sys.argv[1:]
def plain(entry):
    entry.uid = entry.gid = entry.mtime = 0
    entry.uname = entry.gname = ""
    return entry
layer = io.BytesIO()
with tarfile.open(fileobj=layer, mode="w") as tar:
    tar.add(root, arcname=".", filter=plain)
layer = layer.getvalue()
digest = hashlib.sha256(layer).hexdigest()
config = json.dumps({
    "architecture": "amd64", "os": "linux", "rootfs": {"type": "layers", "diff_ids": ["sha256:" + digest]},
    "config": {"Env": ["PATH=/usr/sbin:/usr/bin:/sbin:/bin"], "Entrypoint": json.loads(entrypoint), "Cmd": json.loads(command)},
}).encode()
name = hashlib.sha256(config).hexdigest() + ".json"
manifest = json.dumps([{"Config": name, "RepoTags": tags.split(","), "Layers": [digest + "/layer.tar"]}]).encode()
with tarfile.open(path, "w") as tar:
    for member, content in [(name, config), (digest + "/layer.tar", layer), ("manifest.json", manifest)]:
        entry = tarfile.TarInfo(member)
        entry.size = len(content)
        tar.addfile(entry, io.BytesIO(content))
PYTHON
}

# base ROOT: installs busybox under the name of each applet, and adds users
base() {
  unpack "$1" busybox-static
  mkdir -p "$1"/{etc,tmp,root,var,run,usr/bin,usr/sbin,sbin}
  chmod 1777 "$1/tmp"
  printf 'root:x:0:0:root:/root:/bin/sh\nnobody:x:65534:65534:nobody:/:/bin/false\n' >"$1/etc/passwd"
  printf 'root:x:0:\nnogroup:x:65534:\n' >"$1/etc/group"
  local name
  for name in $("$1/bin/busybox" --list); do
    [ -e "$1/bin/$name" ] || ln -s busybox "$1/bin/$name"
  done
}

for image in "${@:2}"; do
  name=$(basename "${image#*=}")
  base "$work/$name"
  unpack "$work/$name" libc6
  cp "${image#*=}" "$work/$name/bin"
  save "$name" "${image%%=*}" "$work/$name" "[\"$name\"]" null
done
[ $# = 1 ] || exit 0

base "$work/busybox"
save busybox docker.io/library/busybox:1,registry.k8s.io/e2e-test-images/busybox:1.37.0-1 "$work/busybox" null '["sh"]'

# PID 1 of a container receives only the signals that it handles.
pause='trap "exit 0" TERM INT; while :; do sleep 100000 & wait $!; done'
base "$work/pause"
printf '#!/bin/sh\n%s\n' "$pause" >"$work/pause/pause"
chmod +x "$work/pause/pause"
save pause registry.k8s.io/pause:3.10.1 "$work/pause" '["/pause"]' null

# A substitute for upstream's test server that serves only its host name.
base "$work/agnhost"
cat >"$work/agnhost/agnhost" <<AGNHOST
#!/bin/sh
case \$1 in pause) echo Paused ;; netexec) port=8080 ;; serve-hostname) port=9376 ;; test-webserver) port=80 ;; esac
for word; do case \$word in --http-port=*) port=\${word#*=} ;; esac; done
if [ -n "\$port" ]; then
  mkdir -p /tmp/www
  hostname | tee /tmp/www/index.html /tmp/www/hostname >/tmp/www/healthz
  httpd -p "\$port" -h /tmp/www
fi
$pause
AGNHOST
chmod +x "$work/agnhost/agnhost"
save agnhost registry.k8s.io/e2e-test-images/agnhost:2.59,registry.k8s.io/e2e-test-images/agnhost:2.55 "$work/agnhost" '["/agnhost"]' '["pause"]'

# Upstream's demo, which serves the name of a picture.
base "$work/nautilus"
mkdir "$work/nautilus/www"
echo '{"image": "nautilus.jpg"}' >"$work/nautilus/www/data.json"
printf '#!/bin/sh\nhttpd -p 80 -h /www\n%s\n' "$pause" >"$work/nautilus/serve"
chmod +x "$work/nautilus/serve"
save nautilus registry.k8s.io/e2e-test-images/nautilus:1.7 "$work/nautilus" '["/serve"]' null

base "$work/git"
unpack "$work/git" libc6 zlib1g libpcre2-8-0 git
save git docker.io/alpine/git:2 "$work/git" '["git"]' '["--help"]'

base "$work/nginx"
unpack "$work/nginx" libc6 zlib1g libpcre2-8-0 libssl3 libcrypt1 nginx nginx-common
mkdir -p "$work/nginx"/var/{log/nginx,lib/nginx,cache/nginx}
printf 'www-data:x:33:33:www-data:/var/www:/bin/false\n' >>"$work/nginx/etc/passwd"
printf 'www-data:x:33:\n' >>"$work/nginx/etc/group"
rm -rf "$work"/nginx/etc/nginx/{modules-enabled,sites-enabled}/*
save nginx docker.io/library/nginx:1,registry.k8s.io/e2e-test-images/nginx:1.14-4 "$work/nginx" null '["nginx","-g","daemon off;"]'

base "$work/socat"
unpack "$work/socat" libc6 libssl3 libwrap0 libnsl2 libtirpc3 libgssapi-krb5-2 libkrb5-3 libk5crypto3 libcom-err2 \
  libkrb5support0 libkeyutils1 socat
save socat docker.io/alpine/socat:1 "$work/socat" '["socat"]' '["-h"]'
