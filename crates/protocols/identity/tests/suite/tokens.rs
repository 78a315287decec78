use super::authority;
use quoin_identity::{Token, TokenError};

fn token() -> Token {
    let mut token = Token::generate().unwrap();
    token.0.authorities = vec![authority().to_message().certificate];
    token.0.managers = vec!["manager-1.example.net:7400".to_owned()];
    token
}

#[test]
fn a_token_survives_editors_mail_and_windows() {
    let token = token();
    let text = token.to_text().to_string();
    let wrapped = text.as_bytes().chunks(72).collect::<Vec<_>>().join(&b"\r\n"[..]);
    for saved in [format!("\u{feff} \"{text}\"\n\n").into_bytes(), wrapped] {
        assert_eq!(Token::parse(&saved), Ok(token.clone()));
    }
}

#[test]
fn a_token_is_found_in_what_was_copied_with_it() {
    let other = token().to_text();
    let token = token();
    let text = token.to_text().to_string();
    let quoted = text.as_bytes().chunks(72).map(|line| format!("> {}\n", str::from_utf8(line).unwrap()));
    for pasted in [
        format!("\x1b[200~{text}\x1b[201~\n"),
        format!("root@host-2:~# echo '{text}' | quoin join"),
        format!("Next, paste this token:\n\n{text}\n\nKeep it secret: it admits 10 machines.\n"),
        format!("{{\"machine\":\"quoin1-a\",\"token\":\"{text}\",\"uses\":10}}"),
        format!("“{text}”."),
        format!("{text}{}", quoted.collect::<String>()),
    ] {
        assert_eq!(Token::parse(pasted.as_bytes()), Ok(token.clone()), "{pasted}");
    }
    assert_eq!(Token::parse(format!("{text}\n{}", *other).as_bytes()), Err(TokenError::Several));
}

#[test]
fn every_mistyped_or_missing_character_is_noticed() {
    let text = token().to_text().as_bytes().to_vec();
    for index in Token::PREFIX.len()..text.len() {
        let mut mistyped = text.clone();
        mistyped[index] = if text[index] == b'A' { b'B' } else { b'A' };
        assert_eq!(
            [Token::parse(&mistyped), Token::parse(&text[..index])],
            [const { Err(TokenError::Damaged) }; 2]
        );
    }
    assert_eq!(Token::parse(b"hunter2"), Err(TokenError::Other));
}

#[test]
fn debug_output_has_no_secret() {
    assert_eq!(
        format!("{:?}", token()),
        "Token(TokenContent { managers: [\"manager-1.example.net:7400\"], .. })"
    );
}
