#!/bin/bash
# Succeeds if `ozone host run` in this container is ready. The image has no HTTP client.
exec 3<>/dev/tcp/127.0.0.1/9899 || exit 1
printf 'GET /ready HTTP/1.0\r\n\r\n' >&3
read -r _ status _ <&3
[[ $status == 200 ]]
