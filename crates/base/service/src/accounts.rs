//! The users and groups in `/etc/passwd` and `/etc/group`. It does not ask the C library, which might wait for a directory
//! service.

/// The text of both files.
#[derive(Debug, Default)]
pub struct Accounts {
    pub(crate) passwd: String,
    pub(crate) group: String,
}

/// A line of `/etc/passwd`.
pub(crate) struct User<'a> {
    pub(crate) name: &'a str,
    pub(crate) id: u32,
    primary_group: u32,
}

impl Accounts {
    /// A file that cannot be read counts as empty.
    pub fn read() -> Self {
        let read = |path| String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).into_owned();
        Self { passwd: read("/etc/passwd"), group: read("/etc/group") }
    }

    /// The id of the user with this name.
    pub fn id_of(&self, name: &str) -> Option<u32> {
        self.users().find(|user| user.name == name).map(|user| user.id)
    }

    pub(crate) fn users(&self) -> impl Iterator<Item = User<'_>> {
        self.passwd.lines().filter_map(|line| {
            let [name, _, id, group] = fields(line)?;
            Some(User { name, id: id.parse().ok()?, primary_group: group.parse().ok()? })
        })
    }

    /// Whether a user is in a group, other than the one that is named after that user.
    pub(crate) fn shares_group(&self, user: &User<'_>, id: u32) -> bool {
        let mut groups = self.group.lines().filter_map(fields);
        let [name, _, _, members] = groups.find(|[_, _, its, _]| its.parse() == Ok(id)).unwrap_or_default();
        name != user.name
            && (user.primary_group == id || members.split(',').any(|member| member == user.name))
    }
}

fn fields(line: &str) -> Option<[&str; 4]> {
    let mut fields = line.split(':');
    Some([fields.next()?, fields.next()?, fields.next()?, fields.next()?])
}
