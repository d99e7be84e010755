//! Verifies a server's certificate by the rules that Docker has from Go.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{
    WantsClientCert, verify_server_cert_signed_by_trust_anchor, verify_server_name,
};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, ConfigBuilder, DigitallySignedStruct, RootCertStore,
    SignatureScheme,
};
use x509_parser::certificate::X509Certificate;
use x509_parser::parse_x509_certificate;
use x509_parser::x509::X509Version;

#[derive(Debug)]
struct Trust {
    certificates: Vec<CertificateDer<'static>>,
    roots: RootCertStore,
}

impl Trust {
    fn of(certificates: Vec<CertificateDer<'static>>) -> Self {
        let mut roots = RootCertStore::empty();
        // webpki lets any trusted certificate sign. X.509 v1 cannot say that it is a CA's.
        let may_sign = |der: &&CertificateDer<'_>| {
            let parsed = parse_x509_certificate(der).ok();
            parsed.is_none_or(|(_, it)| it.is_ca() || it.version() == X509Version::V1)
        };
        roots.add_parsable_certificates(certificates.iter().filter(may_sign).cloned());
        Self {
            certificates,
            roots,
        }
    }

    /// Whether a server's certificate is trusted by the rules of Go that webpki lacks.
    fn trusts(&self, der: &[u8], leaf: &X509Certificate<'_>) -> bool {
        let is_issuer = |ca: X509Certificate<'_>| {
            ca.is_ca()
                && ca.subject() == leaf.issuer()
                && matches!(ca.name_constraints(), Ok(None))
                && leaf.verify_signature(Some(ca.public_key())).is_ok()
        };
        let is_for_servers = leaf.extended_key_usage().is_ok_and(|usage| {
            usage.is_none_or(|usage| usage.value.server_auth || usage.value.any)
        });
        let mut all = self.certificates.iter();
        is_for_servers
            && all.any(|known| {
                **known == *der
                    || (leaf.is_ca()
                        && parse_x509_certificate(known).is_ok_and(|(_, ca)| is_issuer(ca)))
            })
    }
}

/// Like Go's verifier, it accepts a server certificate that is itself among the trusted ones, or
/// that has CA:TRUE and is signed by one. `openssl req -x509` writes such certificates by default,
/// and webpki refuses them.
#[derive(Debug)]
pub struct Verifier {
    /// `None`: the server only has to own the key of its certificate.
    trust: Option<Trust>,
    /// The name that the certificate must have, if not the server's.
    name: Option<ServerName<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    /// Trusts these certificates and the system's.
    pub fn trusting(mut own: Vec<CertificateDer<'static>>) -> Self {
        own.extend(rustls_native_certs::load_native_certs().certs);
        Self::trusting_only(own)
    }

    /// Trusts these certificates alone.
    pub fn trusting_only(own: Vec<CertificateDer<'static>>) -> Self {
        Self {
            trust: Some(Trust::of(own)),
            ..Self::accepting_any()
        }
    }

    /// For `splunk-caname`.
    pub fn expecting(self, name: Option<ServerName<'static>>) -> Self {
        Self { name, ..self }
    }

    /// For an insecure registry, and for log options such as `syslog-tls-skip-verify`.
    pub fn accepting_any() -> Self {
        Self {
            trust: None,
            name: None,
            algorithms: crate::crypto_provider().signature_verification_algorithms,
        }
    }

    /// The start of a client's configuration. The caller adds the client's certificate, or none.
    pub fn client(self) -> ConfigBuilder<ClientConfig, WantsClientCert> {
        ClientConfig::builder_with_provider(Arc::new(crate::crypto_provider()))
            .with_safe_default_protocol_versions()
            .expect("ring has cipher suites for the default versions")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(self))
    }
}

fn check_validity(parsed: &X509Certificate<'_>, now: UnixTime) -> Result<(), CertificateError> {
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    if now < parsed.validity().not_before.timestamp() {
        return Err(CertificateError::NotValidYet);
    }
    if now > parsed.validity().not_after.timestamp() {
        return Err(CertificateError::Expired);
    }
    Ok(())
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if let Some(trust) = &self.trust {
            let parsed = ParsedCertificate::try_from(leaf)?;
            if let Ok((_, fields)) = parse_x509_certificate(leaf)
                && trust.trusts(leaf, &fields)
            {
                check_validity(&fields, now)?;
            } else {
                let all = self.algorithms.all;
                verify_server_cert_signed_by_trust_anchor(&parsed, &trust.roots, chain, now, all)?;
            }
            verify_server_name(&parsed, self.name.as_ref().unwrap_or(name))?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        match self.trust {
            Some(_) => verify_tls12_signature(message, leaf, signature, &self.algorithms),
            None => Ok(HandshakeSignatureValid::assertion()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        match self.trust {
            Some(_) => verify_tls13_signature(message, leaf, signature, &self.algorithms),
            None => Ok(HandshakeSignatureValid::assertion()),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

    use super::*;

    fn params(name: &str, is_ca: IsCa) -> CertificateParams {
        let mut params = CertificateParams::new([name.to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = is_ca;
        params
    }

    #[test]
    fn a_trusted_certificate_stands_for_its_own_name_and_signs_only_if_it_is_a_cas() {
        for (is_ca, may_sign) in [
            (IsCa::Ca(BasicConstraints::Unconstrained), true),
            (IsCa::ExplicitNoCa, false),
            (IsCa::NoCa, false),
        ] {
            let key = || KeyPair::generate().unwrap();
            let trusted = CertifiedIssuer::self_signed(params("own", is_ca), key()).unwrap();
            let signed = params("other", IsCa::NoCa)
                .signed_by(&key(), &trusted)
                .unwrap();
            let verifier = Verifier::trusting_only(vec![trusted.der().clone()]);
            let accepts = |leaf, name: &'static str| {
                let (name, now) = (name.try_into().unwrap(), UnixTime::now());
                verifier
                    .verify_server_cert(leaf, &[], &name, &[], now)
                    .is_ok()
            };
            assert!(accepts(trusted.der(), "own") && !accepts(trusted.der(), "other"));
            assert_eq!(accepts(signed.der(), "other"), may_sign);
        }
    }
}
