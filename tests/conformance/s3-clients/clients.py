"""The scenario of each client, by its name."""

from copy_tools import mc, rclone, s5cmd
from data_tools import dvc, s3fs
from mount import mount
from opentofu import opentofu
from pgbackrest import pgbackrest

CLIENTS = {client.__name__: client for client in [mc, rclone, s5cmd, s3fs, dvc, opentofu, pgbackrest, mount]}
