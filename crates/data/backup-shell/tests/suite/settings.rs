//! Settings and secrets. No test here sends a request.

use crate::{Home, PATIENCE, SECRET};
use quoin_backup_shell::Store;

const BUCKET: &str = "url = 's3://bucket/a/b/'\nregion = 'eu-central-1'\n";

fn client(home: &Home, lines: &str) -> Result<String, String> {
    let store = home
        .settings(&format!("{BUCKET}{lines}"))
        .and_then(|settings| Store::new(&settings.location, PATIENCE));
    store.map(|store| format!("{store:?}")).map_err(|error| error.to_string())
}

#[test]
fn only_a_client_that_was_told_to_use_an_instance_role_knows_the_metadata_service() {
    let home = Home::new();
    let with_keys = client(&home, "credentials_file = 'credentials'\ninstance_role = false").unwrap();
    assert_eq!(with_keys.matches("credentials: CredentialsFile").count(), 2, "{with_keys}");
    assert!(!with_keys.contains("169.254.") && !with_keys.contains(SECRET), "{with_keys}");
    assert!(!client(&home, "instance_role = true").unwrap().contains("CredentialsFile"));

    for lines in ["", "instance_role = false", "instance_role = true\ncredentials_file = 'credentials'"] {
        assert!(
            client(&home, lines).unwrap_err().contains("either `credentials_file` or `instance_role = true`")
        );
    }
    assert!(client(&home, "credentials_file = 'missing'").unwrap_err().contains("cannot read"));
    for text in
        ["", "[default]\n", "aws_access_key_id = me", "aws_access_key_id =\naws_secret_access_key =\n"]
    {
        home.write("credentials", text);
        assert!(client(&home, "credentials_file = 'credentials'").is_err(), "{text}");
    }
}

#[test]
fn the_bucket_is_in_the_path_unless_it_is_asked_for_in_the_host() {
    for (lines, expected) in [
        ("", "https://s3.eu-central-1.amazonaws.com/bucket"),
        ("virtual_hosted = true", "https://bucket.s3.eu-central-1.amazonaws.com"),
        ("endpoint = 'HTTP://Example.com:81/'\nvirtual_hosted = true", "http://bucket.example.com:81"),
    ] {
        let client = client(&Home::new(), &format!("credentials_file = 'credentials'\n{lines}")).unwrap();
        assert!(client.contains(&format!("bucket_endpoint: {expected:?}")), "{client}");
    }
}

#[test]
fn credentials_are_read_as_other_tools_write_them_and_never_shown() {
    let home = Home::new();
    let with = |text: String| {
        home.write("credentials", &text);
        client(&home, "credentials_file = 'credentials'")
    };
    with(format!(
        "\u{feff}[default]\r\n# note\r\nAWS_ACCESS_KEY_ID=me\r\nAWS_SECRET_ACCESS_KEY=\"{SECRET}==\"\r\n"
    ))
    .unwrap();
    let profile = format!("aws_access_key_id = me\naws_secret_access_key = {SECRET}\n");
    for (text, words) in [
        (SECRET.to_owned(), "line 1"),
        (format!("{profile}aws_session_token = {SECRET} ü"), "line 3"),
        (profile.repeat(2), "twice in one profile"),
        (format!("[a]\n{profile}[b]\n{profile}"), "several profiles"),
        (format!("[default]\nrole_arn = {SECRET}\n[source]\n{profile}"), "a role in line 2"),
        (SECRET.repeat(1 << 20), "larger than the limit of 8 MiB"),
    ] {
        let error = with(text).unwrap_err();
        assert!(error.contains(words) && !error.contains(SECRET), "{error}");
    }
}

#[test]
fn a_default_profile_that_cannot_be_used_is_not_replaced_by_another() {
    let home = Home::new();
    let other = format!("[other]\naws_access_key_id = other\naws_secret_access_key = {SECRET}\n");
    for lines in [
        "aws_acces_key_id = me\naws_secret_access_key = mine",
        "aws_access_key_id =\naws_secret_access_key =",
        "export AWS_ACCESS_KEY_ID=me\nexport AWS_SECRET_ACCESS_KEY=mine",
        "credential_process = program",
        "sso_session = company",
    ] {
        home.write("credentials", &format!("[default]\n{lines}\n{other}"));
        let error = client(&home, "credentials_file = 'credentials'").expect_err(lines);
        assert!(error.contains("incomplete in the default profile"), "{lines}: {error}");
        client(&home, "credentials_file = 'credentials'\ncredentials_profile = 'other'").unwrap();
    }
}

#[test]
fn a_wrong_setting_is_named_but_its_value_is_not_shown() {
    let home = Home::new();
    let s3 = |line: &str| format!("url = 's3://bucket'\ncredentials_file = 'credentials'\n{line}");
    for (lines, words) in [
        (s3(&format!("secret_access_key = '{SECRET}'")), "line 6: unknown field `secret_access_key`"),
        (s3(&format!("instance_role = '{SECRET}'")), "line 6: invalid type"),
        (s3(&format!("region = {SECRET}")), "line 6"),
        (s3(""), "set `region`"),
        (s3("region = 'a'\nserver_side_encryption = 'yes'"), "must be AES256"),
        (s3("region = 'a'\nkms_key_id = 'b'"), "`kms_key_id` needs"),
        (s3("region = 'a'\nserver_side_encryption = 'aws:kms'\nkms_key_id = \"b\\nc: d\""), "id, alias"),
        (s3("endpoint = 'http://127.0.0.1'\ncustomer_key_file = 'key'"), "with https"),
        (s3("region = 'a/b'"), "`region` may only"),
        (s3(&format!("endpoint = 'https://me:{SECRET}@host'")), "`endpoint` must be"),
        (s3("endpoint = 'http://127.0.0.999'"), "`endpoint` must be"),
        (s3("endpoint = 'http://127.0.0.1:+1'"), "`endpoint` must be"),
        (s3("endpoint = 'https://host/bucket'"), "`endpoint` must be"),
        (s3("endpoint = 'http://127.0.0.1'\nvirtual_hosted = true"), "must make up a host's name"),
        (s3("endpoint = 'http://[::1]'\nvirtual_hosted = true"), "must make up a host's name"),
        (s3("endpoint = 'host:9000'"), "`endpoint` must be"),
        (s3("endpoint = 'http://host:99999'"), "`endpoint` must be"),
        (format!("url = 's3://me:{SECRET}@bucket'"), "the bucket in `url`"),
        ("url = 's3://bucket/a/../b'".to_owned(), "the prefix in `url`"),
        ("url = 'file://relative'".to_owned(), "`url` must be"),
        ("url = 'file:///a'\nregion = 'b'".to_owned(), "a directory has only"),
    ] {
        let error = home.settings(&lines).unwrap_err().to_string();
        assert!(error.contains(words) && !error.contains(SECRET), "{lines}: {error}");
    }
    for endpoint in ["http://[::1]:9000/", "https://s3.example.com", "http://10.0.0.1:80"] {
        home.settings(&s3(&format!("endpoint = '{endpoint}'"))).unwrap();
    }
}

#[tokio::test]
async fn the_hint_for_a_malformed_repository_key_warns_against_a_new_one() {
    let lines = format!("{BUCKET}credentials_file = 'credentials'\ncustomer_key_file = 'customer'");
    for file in ["key", "customer"] {
        let home = Home::new();
        home.write(file, &format!("\"{}\"", "5a".repeat(32)));
        let error = home.settings(&lines).unwrap().check_files().await.unwrap_err();
        assert!(format!("{error:?}").contains("cannot open existing backups"), "{error:?}");
    }
}

#[test]
fn a_key_for_the_server_is_checked_and_never_shown() {
    let home = Home::new();
    let lines = "credentials_file = 'credentials'\ncustomer_key_file = 'customer'";
    home.write("customer", SECRET);
    assert!(client(&home, lines).unwrap_err().contains("not a key in base64"));
    home.write("customer", &format!("{}A=\r\n", SECRET.repeat(3)));
    let shown = client(&home, lines).unwrap();
    assert!(shown.contains("encryption-customer-key") && !shown.contains(SECRET), "{shown}");
}

#[test]
fn each_partition_of_aws_has_its_own_servers() {
    for (region, domain) in [
        ("us-gov-west-1", "amazonaws.com"),
        ("cn-north-1", "amazonaws.com.cn"),
        ("eusc-de-east-1", "amazonaws.eu"),
    ] {
        let settings = Home::new()
            .settings(&format!("url = 's3://bucket'\nregion = '{region}'\ninstance_role = true"))
            .unwrap();
        let client = format!("{:?}", Store::new(&settings.location, PATIENCE).unwrap());
        assert!(client.contains(&format!("\"https://s3.{region}.{domain}/bucket\"")), "{client}");
    }
}

#[test]
fn backups_are_read_back_monthly_unless_the_settings_say_otherwise() {
    let read = |lines: &str| {
        let terms =
            Home::new().settings(&format!("url = 'file:///a'\n{lines}")).map(|settings| settings.read_back);
        terms
            .map(|terms| (terms.every.map(|every| every.as_secs() / 86_400), terms.bytes_per_second))
            .map_err(|error| error.to_string())
    };
    assert_eq!(read(""), Ok((Some(30), 12_500_000)));
    assert_eq!(read("read_back_every = '90d'\nread_back_rate = '8Mbit/s'"), Ok((Some(90), 1_000_000)));
    assert_eq!(read("read_back_every = 'never'"), Ok((None, 12_500_000)));
    for (key, value) in [("read_back_every", "0s"), ("read_back_every", "monthly"), ("read_back_rate", "0")] {
        assert!(read(&format!("{key} = '{value}'")).unwrap_err().contains(key));
    }
}
