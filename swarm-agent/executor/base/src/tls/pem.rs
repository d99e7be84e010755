//! Certificates in files that an operator has provided. Errors name the file.

use std::fmt::Display;
use std::io;
use std::path::Path;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;

pub fn certificates(path: impl AsRef<Path>) -> io::Result<Vec<CertificateDer<'static>>> {
    let path = path.as_ref();
    let all = CertificateDer::pem_file_iter(path).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    match all {
        Ok(all) if all.is_empty() => Err(unusable(path, &"it contains no certificate")),
        Ok(all) => Ok(all),
        Err(error) => Err(unusable(path, &error)),
    }
}

pub fn unusable(path: impl AsRef<Path>, why: &dyn Display) -> io::Error {
    let path = path.as_ref().display();
    io::Error::other(format!("{path} cannot be used for TLS: {why}"))
}
