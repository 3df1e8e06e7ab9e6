# scripts/s3-clients.sh installs these clients. pgBackRest and PostgreSQL come from Debian.
channels:
  - conda-forge
dependencies:
  - minio-client=2025.08.13
  - opentofu=1.11.5
  - rclone=1.73.3
  - s5cmd=2.3.0
  - python=3.15
  - pip
  - pip:
      - dvc==3.68.0
      - dvc-s3==3.3.0
      - s3fs==2027.1.0
