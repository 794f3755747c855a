#!/usr/bin/env bash
# Installs SeaweedFS, a storage with an S3 API, for the test of backups to S3. Prints the folder with its program `weed`.
exec "$(dirname "${BASH_SOURCE[0]}")/conda.sh" seaweedfs weed 'seaweedfs>=4'
