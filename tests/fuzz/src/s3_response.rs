//! Fuzzes the XML responses of an S3 server.

pub fn run(data: &[u8]) {
    thalweg_tiered::store::check_s3_response(data);
}
