//! The options by which a role joins a cluster.

use super::setting::Setting;
use crate::failure::Failure;
use quoin_identity::Token;
use quoin_rpc::membership::Membership;
use std::path::{Path, PathBuf};

/// A member's identity file in its `data_dir`.
pub(crate) const IDENTITY_FILE: &str = "identity.pem";

/// Combines `identity`, `join` and `join_ca`. A role without a `data_dir` has no default for its identity file.
pub(super) fn resolve(
    [identity, join, join_ca]: [&Setting<PathBuf>; 3],
    data_dir: Option<&Path>,
) -> Result<Membership, Failure> {
    if join.text().is_some_and(is_token) {
        return Err(not_a_file("option `join`"));
    }
    let membership = Membership {
        identity: identity.optional()?.or_else(|| data_dir.map(|dir| dir.join(IDENTITY_FILE))),
        join: join.optional()?,
        join_ca: join_ca.optional()?,
    };
    if membership.join.is_some() && membership.identity.is_none() {
        let hint = "set `identity` to a file that it may write, such as /var/lib/quoin/mover/identity.pem";
        return Err(join.refusal("this role needs a place for its identity").hint(hint));
    }
    if membership.join_ca.is_some() && membership.join.is_none() {
        return Err(join_ca.refusal("it has no effect without `join`"));
    }
    Ok(membership)
}

/// Whether what should be a file's name is a token. Real ones are longer than a name can be.
pub(crate) fn is_token(text: &str) -> bool {
    text.contains(Token::PREFIX) && text.len() > 255
}

/// Refuses a token without repeating it.
pub(crate) fn not_a_file(what: &str) -> Failure {
    Failure::bad_usage(format!("{what} takes the name of a file, and this is the token itself"))
        .hint("save it in a file; other users can see command lines, so consider `quoin token delete`")
}

#[cfg(test)]
mod tests {
    use crate::options::Settings;
    use crate::options::gateway::GatewayOptions;
    use crate::options::mover::MoverOptions;
    use crate::options::tests::load;
    use std::path::Path;

    const FILE: &str = "name = 'a'\nmanagers = 'm:1'\n";

    #[test]
    fn a_token_in_place_of_its_file_is_refused_and_not_repeated() {
        let flag = format!("--join=quoin1-{}", "secret".repeat(100));
        let refusal = load::<GatewayOptions>(FILE, &["--data-dir=/d", &flag]).unwrap().resolve().unwrap_err();
        assert!(refusal.message.contains("token itself") && !refusal.to_text().contains("secret"));
    }

    #[test]
    fn the_identity_is_kept_in_the_data_directory_if_there_is_one() {
        let gateway = load::<GatewayOptions>(FILE, &["--data-dir=/d"]).unwrap().resolve().unwrap().0;
        assert_eq!(gateway.membership.identity.as_deref(), Some(Path::new("/d/identity.pem")));
        let mover = |flags| load::<MoverOptions>(FILE, flags).unwrap().resolve();
        assert!(mover(&["--join=/j"]).unwrap_err().hint.unwrap().contains("`identity`"));
        assert!(mover(&["--join=/j", "--identity=/i"]).is_ok());
    }
}
