//! Hashes, and UUIDs that follow from a name. Expressions have no chance, so that each node and each retry gets the same value.

use cel::{
    DeclarationError, Env,
    common::{
        types::{BYTES_TYPE, CelBytes, CelString, STRING_TYPE},
        value::CowVal,
    },
};
use data_encoding::HEXLOWER;
use uuid::Uuid;

use super::{Outcome, argument, text};

pub(super) fn declare(env: &mut Env) -> Result<(), DeclarationError> {
    for (id, kind) in [("text", STRING_TYPE), ("bytes", BYTES_TYPE)] {
        env.add_overload("hash.sha256", id, vec![kind.to_owned()], |args| {
            hex(&args, |data| <sha2::Sha256 as sha2::Digest>::digest(data).to_vec())
        })?;
        env.add_overload("hash.sha512", id, vec![kind.to_owned()], |args| {
            hex(&args, |data| <sha2::Sha512 as sha2::Digest>::digest(data).to_vec())
        })?;
        env.add_overload("hash.sha1", id, vec![kind.to_owned()], |args| {
            hex(&args, |data| sha1_smol::Sha1::from(data).digest().bytes().to_vec())
        })?;
        env.add_overload("hash.md5", id, vec![kind], |args| hex(&args, |data| <md5::Md5 as md5::Digest>::digest(data).to_vec()))?;
    }
    env.add_overload("uuid", "name", vec![STRING_TYPE], |args| {
        Ok(CowVal::owned(CelString::from(Uuid::new_v5(&Uuid::NAMESPACE_URL, text(&args, 0)?.as_bytes()).to_string())))
    })
}

fn hex<'b, 'v>(args: &[CowVal<'b, 'v>], hash: fn(&[u8]) -> Vec<u8>) -> Outcome<'b, 'v> {
    let data = text(args, 0).map(str::as_bytes).or_else(|_| argument::<CelBytes>(args, 0).map(CelBytes::inner))?;
    Ok(CowVal::owned(CelString::from(HEXLOWER.encode(&hash(data)))))
}
