//! Turns a fuzzer's bytes into edits of a protobuf message, by its definition in `/proto`. So new fields need nothing here.

use crate::source::Source;
use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, FieldDescriptor, Kind, ReflectMessage, Value};
use std::sync::LazyLock;

/// The most edits that one input makes.
const EDITS_MAX: usize = 16;
/// The deepest message that gets all its fields at once.
const FILLED_DEPTH_MAX: u32 = 3;
const WORDS: [&str; 8] =
    ["", "db", "node-1", "recovered-1", "db~1", "quoin.io/pool", "quoin.io:zones", "a,b"];

static POOL: LazyLock<DescriptorPool> =
    LazyLock::new(|| DescriptorPool::decode(quoin_api::DESCRIPTORS).expect("the build has made them"));

/// The message of this name in `quoin.v1`, with some fields set, cleared, added or repeated.
pub(crate) fn edited<M: Message + Default>(name: &str, message: &M, source: &mut Source<'_>) -> M {
    let definition = POOL.get_message_by_name(&format!("quoin.v1.{name}")).expect("the name of a message");
    let mut fields = DynamicMessage::decode(definition, &*message.encode_to_vec()).expect("its own bytes");
    for _ in 0..EDITS_MAX {
        if edit_message(&mut fields, source, 0).is_none() {
            break;
        }
    }
    fields.transcode_to().expect("the same definition")
}

fn edit_message(message: &mut DynamicMessage, source: &mut Source<'_>, depth: u32) -> Option<()> {
    let all: Vec<FieldDescriptor> = message.descriptor().fields().collect();
    // Otherwise few edits would get far into a large message.
    let set: Vec<FieldDescriptor> = all.iter().filter(|field| message.has_field(field)).cloned().collect();
    let operation = source.u8()?;
    let among = if operation & 128 == 0 || set.is_empty() { all } else { set };
    let Some(field) = among.get(source.pick(among.len())?) else { return Some(()) };
    match (operation % 8, message.get_field_mut(field)) {
        (0, _) => message.clear_field(field),
        (1, Value::List(items)) if !items.is_empty() => drop(items.remove(source.pick(items.len())?)),
        (2, Value::List(items)) if !items.is_empty() => items.push(items[source.pick(items.len())?].clone()),
        (_, value) => edit_value(value, &field.kind(), source, depth)?,
    }
    Some(())
}

fn edit_value(value: &mut Value, kind: &Kind, source: &mut Source<'_>, depth: u32) -> Option<()> {
    match value {
        Value::Bool(flag) => *flag = source.pick(2)? == 1,
        Value::I32(number) => *number = source.number()? as i32,
        Value::I64(number) => *number = source.number()? as i64,
        Value::U32(number) => *number = source.number()? as u32,
        Value::U64(number) => *number = source.number()?,
        Value::F32(number) => *number = source.number()? as f32,
        Value::F64(number) => *number = source.number()? as f64,
        Value::EnumNumber(number) => *number = source.pick(6)? as i32,
        Value::String(text) => {
            *text = match WORDS.get(source.pick(WORDS.len() + 1)?) {
                Some(word) => (*word).to_owned(),
                None => String::from_utf8_lossy(source.slice()?).into_owned(),
            };
        }
        // Most are ids.
        Value::Bytes(bytes) => {
            *bytes = match source.u8()? {
                224.. => source.slice()?.to_vec().into(),
                byte => vec![byte % 4; 16].into(),
            };
        }
        Value::Message(message) if message.encoded_len() == 0 && depth < FILLED_DEPTH_MAX => {
            fill(message, source, depth + 1)?;
        }
        Value::Message(message) => edit_message(message, source, depth + 1)?,
        Value::List(items) => {
            let index = source.pick(items.len() + 1)?;
            items.extend((index == items.len()).then(|| Value::default_value(kind)));
            edit_value(&mut items[index], kind, source, depth)?;
        }
        Value::Map(map) => {
            let entry = kind.as_message().expect("a map has entries");
            let (key_kind, kind) = (entry.map_entry_key_field().kind(), entry.map_entry_value_field().kind());
            let mut key = Value::default_value(&key_kind);
            edit_value(&mut key, &key_kind, source, depth)?;
            let value = map.entry(key.into_map_key()?).or_insert_with(|| Value::default_value(&kind));
            edit_value(value, &kind, source, depth)?;
        }
    }
    Some(())
}

/// Sets most fields of an empty message, because it is usually refused if it lacks an id.
fn fill(message: &mut DynamicMessage, source: &mut Source<'_>, depth: u32) -> Option<()> {
    for field in message.descriptor().fields() {
        if source.pick(4)? > 0 {
            edit_value(message.get_field_mut(&field), &field.kind(), source, depth)?;
        }
    }
    Some(())
}
