//! The cookies of one user at one endpoint. A client knows one host, so their domains and paths do not matter.

use std::{collections::BTreeMap, time::Duration};

use cookie::{Cookie, time::OffsetDateTime};

/// Cookies by their names. Its times count from the Unix epoch.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Cookies(BTreeMap<String, Cookie<'static>>);

impl Cookies {
    /// Applies the value of a `Set-Cookie` header. A server deletes a cookie by one that has expired.
    pub(super) fn set(&mut self, header: &str, now: Duration) {
        let Ok(mut cookie) = Cookie::parse(header.to_owned()) else { return };
        if let Some(max_age) = cookie.max_age() {
            cookie.set_expires((OffsetDateTime::UNIX_EPOCH + now).saturating_add(max_age));
        }
        self.0.insert(cookie.name().into(), cookie);
        self.0.retain(|_, cookie| is_valid(cookie, now));
    }

    /// Returns the value of the `Cookie` header, unless there are none.
    pub(super) fn header(&self, now: Duration) -> Option<String> {
        let valid = self.0.values().filter(|cookie| is_valid(cookie, now));
        let pairs: Vec<String> = valid.map(|cookie| cookie.stripped().to_string()).collect();
        (!pairs.is_empty()).then(|| pairs.join("; "))
    }
}

fn is_valid(cookie: &Cookie<'_>, now: Duration) -> bool {
    cookie.expires_datetime().is_none_or(|expiry| OffsetDateTime::UNIX_EPOCH + now < expiry)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cookies_expire_and_are_deleted() {
        let at = Duration::from_secs;
        let mut cookies = Cookies::default();
        for header in [
            "a=1; Max-Age=10; Expires=Fri, 01 Jan 2100 00:00:00 GMT",
            "b=\"x%20y\"; Expires=Thu, 01 Jan 1970 00:02:00 GMT; HttpOnly",
            "c=3",
            "c=; Max-Age=0",
        ] {
            cookies.set(header, at(100));
        }

        assert_eq!(cookies.header(at(109)).unwrap(), "a=1; b=\"x%20y\"");
        assert_eq!(cookies.header(at(110)).unwrap(), "b=\"x%20y\"");
        assert_eq!(cookies.header(at(120)), None);
    }
}
