//! A client of the console that is no browser, and so can break a browser's rules.

use crate::http::{self, Answer};
use std::net::SocketAddr;

/// The address in a link to a console on loopback.
#[track_caller]
pub fn address_in(link: &str) -> SocketAddr {
    link.split('/').nth(2).and_then(|address| address.parse().ok()).expect("a link")
}

/// Tries to log in.
#[track_caller]
pub fn use_link(link: &str) -> Answer {
    let (address, code) = (address_in(link), link.rsplit('#').next().unwrap_or_default());
    http::send(address, "POST /login", &[("Origin", &format!("http://{address}"))], &format!("link={code}"))
        .expect("an answer")
}

/// A login.
pub struct Session {
    address: SocketAddr,
    /// The path of all screens.
    pub home: String,
    /// The value of the header `Cookie`.
    pub cookie: String,
}

impl Session {
    /// Logs in.
    #[track_caller]
    pub fn begin(link: &str) -> Self {
        let answer = use_link(link);
        assert_eq!(answer.code, 303, "{}", answer.text());
        let cookie = answer.headers["set-cookie"].split(';').next().unwrap_or_default().to_owned();
        Self { address: address_in(link), home: answer.headers["location"].clone(), cookie }
    }

    /// Gets a screen.
    #[track_caller]
    pub fn get(&self, screen: &str) -> Answer {
        http::send(self.address, &format!("GET {}{screen}", self.home), &[("Cookie", &self.cookie)], "")
            .expect("an answer")
    }

    /// The token that its forms have.
    #[track_caller]
    pub fn token(&self) -> String {
        let page = self.get("").text();
        page.split("name=\"token\" value=\"")
            .nth(1)
            .and_then(|rest| rest.split('"').next())
            .expect("a form")
            .to_owned()
    }

    /// Sends a form as it is. An empty origin is left out.
    #[track_caller]
    pub fn post_from(&self, origin: &str, screen: &str, form: &str) -> Answer {
        let headers = [("Cookie", self.cookie.as_str()), ("Origin", origin)];
        let headers = &headers[..if origin.is_empty() { 1 } else { 2 }];
        http::send(self.address, &format!("POST {}{screen}", self.home), headers, form).expect("an answer")
    }

    /// Sends a form as a browser would.
    #[track_caller]
    pub fn post(&self, screen: &str, form: &str) -> Answer {
        self.post_from(&format!("http://{}", self.address), screen, &format!("{form}&token={}", self.token()))
    }
}
