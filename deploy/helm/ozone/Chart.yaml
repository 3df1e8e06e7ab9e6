apiVersion: v2
name: ozone
description: A POSIX filesystem and an object store over the same bytes
version: 0.6.0
appVersion: 0.6.0
