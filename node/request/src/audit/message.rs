//! Finds names and ids in the encoded message of a request, while the service receives it. The message is not
//! decoded a second time: all other fields, such as payloads, are skipped by their length. Which fields are
//! read depends on their names, so a new method needs no code here.

use std::collections::BTreeMap;

use prost::encoding::decode_varint;
use prost_types::{DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorSet, field_descriptor_proto::Type};
use quorus_language::applying::KINDS;
use quorus_node_base::api_key;

use crate::origin::{Call, Told};

/// Names of text fields that say what a request is about. None of them contains user data.
const TEXTS: [&str; 18] = [
    "set",
    "namespace",
    "name",
    "workflow",
    "run_id",
    "run_uid",
    "step",
    "queue",
    "key",
    "url",
    "to",
    "regions",
    "role",
    "id",
    "owner",
    "credential",
    "who",
    "object",
];
/// Names of numeric and boolean fields that say what a request is about.
const NUMBERS: [&str; 11] =
    ["prune", "take_over", "strict", "node_id", "shard", "version", "workflow_version", "dry_run", "allow", "reject", "no_compensate"];
/// Names of enum fields that say what a request is about.
const CHOICES: [&str; 1] = ["change"];
/// The longest text that is recorded, in bytes. A longer reason is cut; other texts are left out.
const TEXT_MAX: usize = 1_024;
/// Length of the gRPC header before a message. It says whether the message is compressed, and how long it is.
const FRAME: usize = 5;

/// The fields of a message that are read, by their numbers.
#[derive(Debug, Default)]
pub(super) struct Fields(BTreeMap<u64, Field>);

#[derive(Debug)]
enum Field {
    Text(What),
    Number(&'static str),
    Choice(&'static str, BTreeMap<u64, String>),
    Message(Fields),
}

/// The meaning of a text field.
#[derive(Clone, Copy, Debug)]
enum What {
    Subject,
    Issuer,
    Reason,
    Object(&'static str),
}

/// The descriptors of all messages and enums, by their full names.
pub(super) struct Messages<'a> {
    messages: BTreeMap<String, &'a DescriptorProto>,
    enums: BTreeMap<String, &'a EnumDescriptorProto>,
}

impl<'a> Messages<'a> {
    /// Collects the top-level messages and enums of these files. No request uses nested ones.
    pub(super) fn of(files: &'a FileDescriptorSet) -> Self {
        let messages = files
            .file
            .iter()
            .flat_map(|file| file.message_type.iter().map(move |message| (format!(".{}.{}", file.package(), message.name()), message)));
        let enums = files
            .file
            .iter()
            .flat_map(|file| file.enum_type.iter().map(move |kind| (format!(".{}.{}", file.package(), kind.name()), kind)));
        Self { messages: messages.collect(), enums: enums.collect() }
    }

    /// The fields that are read of the message with this full name.
    pub(super) fn fields(&self, message: &str) -> Fields {
        self.read(message, |field| self.of_request(field))
    }

    fn read(&self, message: &str, wanted: impl Fn(&FieldDescriptorProto) -> Option<Field>) -> Fields {
        let fields = self.messages.get(message).into_iter().flat_map(|message| &message.field);
        Fields(fields.filter_map(|field| Some((u64::try_from(field.number()).ok()?, wanted(field)?))).collect())
    }

    fn of_request(&self, field: &FieldDescriptorProto) -> Option<Field> {
        let inside = field.type_name();
        match (field.r#type(), field.name()) {
            (Type::String, "reason") => Some(Field::Text(What::Reason)),
            (Type::String, name) => known(&TEXTS, name).map(|name| Field::Text(What::Object(name))),
            (Type::Uint32 | Type::Uint64 | Type::Bool, name) => known(&NUMBERS, name).map(Field::Number),
            (Type::Enum, name) => {
                let choice = known(&CHOICES, name)?;
                let values = &self.enums.get(inside)?.value;
                let values = values.iter().filter_map(|value| Some((u64::try_from(value.number()).ok()?, value.name().to_owned())));
                Some(Field::Choice(choice, values.collect()))
            }
            (Type::Message, "principal") => Some(Field::Message(self.read(inside, |field| match field.name() {
                "subject" => Some(Field::Text(What::Subject)),
                "issuer" => Some(Field::Text(What::Issuer)),
                _ => None,
            }))),
            // `start` is the start request inside of a request that also signals the run. `key` is an API
            // key.
            (Type::Message, "start" | "key" | "commit") => Some(Field::Message(self.fields(inside))),
            // Of a definition, only the `metadata` is read.
            (Type::Message, name) if KINDS.iter().any(|kind| kind.noun == name) => Some(Field::Message(self.read(inside, |field| {
                let metadata = || {
                    self.read(field.type_name(), |field| match field.name() {
                        "namespace" => Some(Field::Text(What::Object("namespace"))),
                        "name" => Some(Field::Text(What::Object("name"))),
                        _ => None,
                    })
                };
                (field.name() == "metadata").then(|| Field::Message(metadata()))
            }))),
            _ => None,
        }
    }
}

fn known(names: &[&'static str], name: &str) -> Option<&'static str> {
    names.iter().copied().find(|known| *known == name)
}

impl What {
    fn tell(self, told: &mut Told, text: String) {
        match self {
            Self::Subject => told.subject = text,
            Self::Issuer => told.issuer = text,
            Self::Reason => told.reason = text,
            // A repeated field has several texts.
            Self::Object(name) => {
                // People paste whole keys where an id belongs. The audit log has only the id.
                let text = api_key::id(&text).unwrap_or(&text);
                let known = told.object.entry(name).or_default();
                if !known.is_empty() {
                    known.push(',');
                }
                known.push_str(text);
            }
        }
    }
}

/// Reads a message whose bytes come piece by piece.
#[derive(Debug)]
pub(super) struct Reader {
    /// The messages that contain the next field, the outermost first: the position where each ends, and its
    /// fields.
    inside: Vec<(u64, &'static Fields)>,
    /// The fields of the request's message; `None` once its header was read.
    fields: Option<&'static Fields>,
    /// How many bytes were read or skipped.
    position: u64,
    /// How many of the next bytes are skipped.
    skip: u64,
    /// The bytes of a field that has not arrived completely.
    rest: Vec<u8>,
}

impl Reader {
    pub(super) fn new(fields: &'static Fields) -> Self {
        Self { inside: Vec::new(), fields: Some(fields), position: 0, skip: 0, rest: Vec::new() }
    }

    /// Reads the next bytes, and records in `call` the values that were found.
    pub(super) fn read(&mut self, bytes: &[u8], call: &Call) {
        let skipped = usize::try_from(self.skip).unwrap_or(usize::MAX).min(bytes.len());
        self.skip -= skipped as u64;
        let joined;
        let mut bytes = &bytes[skipped..];
        if !self.rest.is_empty() {
            self.rest.extend_from_slice(bytes);
            joined = std::mem::take(&mut self.rest);
            bytes = &joined;
        }
        while !bytes.is_empty() && (self.fields.is_some() || !self.inside.is_empty()) {
            let Some(length) = self.field(bytes, call) else {
                // No header and no text that is read has this length, so these bytes are not a valid message.
                if bytes.len() > 2 * TEXT_MAX {
                    self.inside.clear();
                } else {
                    self.rest = bytes.to_vec();
                }
                return;
            };
            self.position = self.position.saturating_add(length);
            while self.inside.last().is_some_and(|(end, _)| *end <= self.position) {
                self.inside.pop();
            }
            let here = usize::try_from(length).unwrap_or(usize::MAX).min(bytes.len());
            self.skip = length - here as u64;
            bytes = &bytes[here..];
        }
    }

    /// Reads the next field. Returns its length; for a message whose fields are read, only the length of its
    /// header. `None` if more bytes are needed.
    fn field(&mut self, bytes: &[u8], call: &Call) -> Option<u64> {
        if let Some(fields) = self.fields {
            let (head, _) = bytes.split_first_chunk::<FRAME>()?;
            self.fields = None;
            // Compressed messages are not read, because the services refuse them.
            let length = u32::from_be_bytes([head[1], head[2], head[3], head[4]]);
            if head[0] == 0 && length > 0 {
                self.inside.push((FRAME as u64 + u64::from(length), fields));
            }
            return Some(FRAME as u64);
        }
        let (_, fields) = *self.inside.last()?;
        let mut rest = bytes;
        let tag = decode_varint(&mut rest).ok()?;
        let wanted = fields.0.get(&(tag >> 3));
        let head = |rest: &[u8]| (bytes.len() - rest.len()) as u64;
        match tag & 7 {
            0 => {
                let value = decode_varint(&mut rest).ok()?;
                let text = match wanted {
                    Some(Field::Number(name)) => Some((*name, value.to_string())),
                    Some(Field::Choice(name, values)) => Some((*name, values.get(&value).cloned().unwrap_or_else(|| value.to_string()))),
                    _ => None,
                };
                if let Some((name, text)) = text {
                    call.tell(|told| What::Object(name).tell(told, text));
                }
                Some(head(rest))
            }
            1 => Some(head(rest) + 8),
            5 => Some(head(rest) + 4),
            2 => {
                let length = decode_varint(&mut rest).ok()?;
                match wanted {
                    Some(Field::Message(fields)) => {
                        let begin = self.position + head(rest);
                        self.inside.push((begin.saturating_add(length), fields));
                        return Some(head(rest));
                    }
                    Some(Field::Text(what)) if length <= TEXT_MAX as u64 => {
                        let text = rest.get(..usize::try_from(length).ok()?)?;
                        call.tell(|told| what.tell(told, String::from_utf8_lossy(text).into_owned()));
                    }
                    Some(Field::Text(What::Reason)) => {
                        let text = rest.get(..TEXT_MAX)?.utf8_chunks().next()?.valid();
                        call.tell(|told| told.reason = format!("{text}…"));
                    }
                    _ => {}
                }
                Some(head(rest).saturating_add(length))
            }
            _ => {
                // These bytes are not a valid message. The service will refuse the request.
                self.inside.clear();
                Some(bytes.len() as u64)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use quorus_proto::v1;

    use super::*;
    use crate::audit::methods::method;

    /// Returns what is found in a request that arrives in pieces of this size.
    fn told(path: &str, message: &impl prost::Message, piece: usize) -> Told {
        let body = message.encode_to_vec();
        let mut bytes = vec![0];
        bytes.extend_from_slice(&u32::try_from(body.len()).unwrap().to_be_bytes());
        bytes.extend(body);
        let (call, mut reader) = (Call::default(), Reader::new(&method(path).fields));
        bytes.chunks(piece).for_each(|piece| reader.read(piece, &call));
        call.told()
    }

    fn object(told: &Told) -> Vec<(&str, &str)> {
        told.object.iter().map(|(name, text)| (*name, text.as_str())).collect()
    }

    #[test]
    fn names_are_found_and_payloads_are_not() {
        let request = v1::SignalWithStartRunRequest {
            start: Some(v1::StartRunRequest {
                namespace: "shop".to_owned(),
                workflow: "order".to_owned(),
                input: Some(v1::Payload { data: vec![b'x'; 5_000].into(), encoding: "name".to_owned() }),
                labels: [("name".to_owned(), "secret".to_owned())].into(),
                principal: Some(v1::Principal { subject: "ada".to_owned(), ..Default::default() }),
                ..Default::default()
            }),
            name: "paid".to_owned(),
            payload: Some(v1::Payload { data: "marker".into(), ..Default::default() }),
            ..Default::default()
        };
        for piece in [1, 7, 1_000, usize::MAX] {
            let told = told("/quorus.v1.LifecycleService/SignalWithStartRun", &request, piece);
            assert_eq!(told.subject, "ada");
            assert_eq!(object(&told), [("name", "paid"), ("namespace", "shop"), ("workflow", "order")], "{piece}");
        }
    }

    #[test]
    fn of_a_key_only_the_id_is_written() {
        let credential = "quorus_abababababababab_5ec7e7".to_owned();
        let told = told("/quorus.v1.AccessService/RevokeCredential", &v1::RevokeCredentialRequest { credential, ..Default::default() }, 9);
        assert_eq!(object(&told), [("credential", "abababababababab")]);
    }

    #[test]
    fn definitions_say_only_their_names() {
        let metadata = v1::Metadata { name: "token".to_owned(), description: "marker".to_owned(), ..Default::default() };
        let request = v1::ApplySecretRequest {
            secret: Some(v1::Secret { metadata: Some(metadata), ..Default::default() }),
            principal: Some(v1::Principal { subject: "ada".to_owned(), issuer: "idp".to_owned(), ..Default::default() }),
        };
        let told = told("/quorus.v1.SecretService/ApplySecret", &request, 3);
        assert_eq!((told.subject.as_str(), told.issuer.as_str(), object(&told)), ("ada", "idp", vec![("name", "token")]));
    }

    #[test]
    fn choices_numbers_and_reasons_are_read() {
        let request = v1::ChangeNodeRequest {
            node_id: 300,
            change: v1::NodeChange::Remove.into(),
            reason: "it is old".to_owned(),
            ..Default::default()
        };
        let told = told("/quorus.v1.ClusterService/ChangeNode", &request, 2);
        assert_eq!(object(&told), [("change", "NODE_CHANGE_REMOVE"), ("node_id", "300")]);
        assert_eq!(told.reason, "it is old");
    }

    #[test]
    fn what_is_no_message_is_harmless() {
        let fields = &method("/quorus.v1.RunService/StartRun").fields;
        for byte in 0..=255_u8 {
            let (call, mut reader) = (Call::default(), Reader::new(fields));
            reader.read(&[0, 0, 1, 0, 0], &call);
            (0..100).for_each(|_| reader.read(&[byte; 100], &call));
        }
        let (call, mut reader) = (Call::default(), Reader::new(fields));
        reader.read(&[0, 0, 0, 0, 50, 0x0a, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1, 7], &call);
        assert_eq!(call.told(), Told::default());
    }
}
