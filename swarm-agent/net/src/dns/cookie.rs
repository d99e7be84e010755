//! Removes DNS cookies (RFC 7873) from forwarded queries. The resolver's own replies have none, and
//! c-ares discards replies without a cookie once a server has sent one.

use std::borrow::Cow;

use hickory_proto::op::Message;
use hickory_proto::rr::rdata::opt::EdnsCode;

/// The request without its cookie. A signed request (TSIG, SIG(0)) stays as it is.
pub(super) fn strip(request: &[u8]) -> Cow<'_, [u8]> {
    stripped(request).map_or(Cow::Borrowed(request), Cow::Owned)
}

fn stripped(request: &[u8]) -> Option<Vec<u8>> {
    // ARCOUNT is 1 if there is an OPT record and no signature.
    if request.get(10..12)? != [0, 1] {
        return None;
    }

    let mut message = Message::from_vec(request).ok()?;
    let edns = message.edns.as_mut()?;
    edns.option(EdnsCode::Cookie)?;
    edns.options_mut().remove(EdnsCode::Cookie);
    message.to_vec().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const COOKIE: &[u8] = b"\0\x0a\0\x08mycookie";
    const PADDING: &[u8] = b"\0\x0c\0\x02\0\0";
    /// A TSIG record of the key `k`, with an empty MAC.
    const SIGNATURE: &[u8] =
        b"\x01k\0\0\xfa\0\xff\0\0\0\0\0\x1d\x0bhmac-sha256\0\0\0\0\0\0\0\x01\x2c\0\0\0\x07\0\0\0\0";

    /// A query for `aPi.test` with the DO bit, these EDNS options and further records.
    fn request(options: &[&[u8]], signatures: &[&[u8]]) -> Vec<u8> {
        let options = options.concat();
        let records = 1 + u8::try_from(signatures.len()).unwrap();
        let parts: [&[u8]; 6] = [
            &[0, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, records],
            b"\x03aPi\x04test\0\0\x01\0\x01",
            &[0, 0, 41, 4, 208, 0, 0, 0x80, 0, 0],
            &[u8::try_from(options.len()).unwrap()],
            &options,
            &signatures.concat(),
        ];
        parts.concat()
    }

    #[test]
    fn only_the_cookie_is_removed() {
        assert_eq!(strip(&request(&[COOKIE], &[])), request(&[], &[]));
        let padded = request(&[PADDING], &[]);
        assert_eq!(strip(&request(&[COOKIE, PADDING], &[])), padded);
        assert_eq!(strip(&padded), padded);
    }

    #[test]
    fn a_signed_request_is_unchanged() {
        let signed = request(&[COOKIE], &[SIGNATURE]);
        assert_eq!(strip(&signed), signed);
    }
}
