apiVersion: v2
name: ozone
description: A POSIX filesystem and an object store over the same bytes
version: 0.7.0
appVersion: 0.7.0
