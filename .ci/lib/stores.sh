# shellcheck shell=bash disable=SC2154 # check.sh sets $tools.
# Installs the programs for the checks of object stores and tables. Source containers.sh first.

# Adds SeaweedFS's `weed` to PATH, and installs Azurite into $tools/azurite.
install_stores() {
  conda_packages tiering seaweedfs=4.18
  install_once azurite npm install --prefix "$tools/azurite" --no-audit --no-fund --ignore-scripts --loglevel error azurite@3.38.0
}

# Sets $python to an interpreter with PyIceberg, DuckDB, chDB and librdkafka.
install_table_readers() {
  python_packages table-readers 'pyiceberg[pyarrow]==0.12.0' pyiceberg-core==0.10.1 pyarrow==27.0.0 packaging==26.4 chdb==4.6.0 chdb-core==26.12.0 confluent-kafka==2.16.2 \
    duckdb{,-cli,-extension-{avro,azure,httpfs,iceberg}}==1.5.5 botocore==1.45.15
  # Compiling these packages takes seconds, so their bytecode is kept, outside the repository.
  unset PYTHONDONTWRITEBYTECODE
  PYTHONPYCACHEPREFIX=$(realpath "$tools/table-readers")/bytecode
  export PYTHONPYCACHEPREFIX AWS_EC2_METADATA_DISABLED=true
}
