//! Any bytes as a certificate, which is then verified with itself as the trusted one. Strangers
//! send such bytes before any check, so nothing may panic.

#![no_main]

use libfuzzer_sys::fuzz_target;
use tenure_x509::{Certificate, Purpose, Roots, unix_time};

fuzz_target!(|der: &[u8]| {
    let (Ok(certificate), Ok(roots)) = (Certificate::read(der), Roots::new([der.to_vec().into()])) else { return };
    for host in certificate.hosts() {
        certificate.is_for(&host);
    }
    certificate.is_signed_by(&certificate);
    let Ok((_, parsed)) = x509_parser::parse_x509_certificate(der) else { return };
    let _ = roots.verify(&der.into(), &[der.into()], Purpose::Client, unix_time(parsed.validity().not_before));
});
