# Runs the agent $0 as the unit would, beside nginx. See recipes.rs, which provides the files in
# the working directory and the namespaces.
set -eu
[ $$ = 1 ]
umask 022
user=61234
setting() { sed -n "s/^$1=//p" unit; }

ip link set lo up
mount -t tmpfs -o mode=755 none /run
mkdir -p /run/bin /run/etc/gossip /run/etc/nginx
cp -L /etc/passwd /etc/group /run/etc
install -m 644 ./*.sh gossip.toml upstream /run/etc/gossip
mount --bind /run/etc /etc
touch /run/bin/gossip
mount --bind "$0" /run/bin/gossip
# Only now, because a build server may keep its checkout there.
mount -t tmpfs -o mode=755 none /var/lib
grep '^install -d' setup | sed "s/-o $(setting User) /-o $user /" | sh -e
runtime=/run/$(setting RuntimeDirectory)
install -d -o $user -m "$(setting RuntimeDirectoryMode)" "$runtime"

mkdir /var/lib/nginx
cat >/etc/nginx/nginx.conf <<END
pid /run/nginx.pid;
error_log stderr;
events {}
http {
  access_log off;
  include /etc/gossip/upstream;
  server { listen unix:/run/front; location / { proxy_pass http://web; } }
  server { listen 127.0.0.1:8080; return 200; }
}
END
nginx -e stderr >&2

reload_nginx() { nginx -e stderr -s reload; }
reload_app() {
  setpriv --reuid 61235 --regid 61235 --clear-groups cat /var/lib/app-config/config.json >/run/loaded
}
for service in nginx app; do
  grep -q "\"$service.service\"" polkit
  mkfifo -m 666 /run/$service.request /run/$service.result
  while read -r verb <&3; do
    "${verb}_$service" && echo 0 >&4 || echo 1 >&4
  done 3<>/run/$service.request 4<>/run/$service.result >&2 &
done
cat >/run/bin/systemctl <<'END'
#!/bin/sh
echo "$1" >"/run/$2.request" && read -r status <"/run/$2.result" && exit "$status"
END
chmod +x /run/bin/systemctl

[ "$(setting ProtectSystem)" = strict ]
WRITABLE="$runtime $(setting ReadWritePaths)"
export WRITABLE PATH="/run/bin:$PATH"
umask "$(setting UMask)"
cd /
# This shell stays process 1: a change of user would cancel the signal that ends it with the test.
unshare --mount sh -ec '
  for path in $WRITABLE; do mount --bind "${path#-}" "${path#-}"; done
  for path in / /etc /var/lib /run; do mount -o remount,bind,ro $path; done
  exec setpriv --reuid $0 --regid $0 --clear-groups --no-new-privs --bounding-set -all gossip "$@"
' $user "$@"
exit
