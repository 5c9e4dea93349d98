//! Fuzzes the HTTP and JSON responses of etcd's gateway.

pub fn run(data: &[u8]) {
    thalweg_etcd::check_response(data);
}
