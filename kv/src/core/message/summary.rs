//! One-line summaries of the messages between shards, for logs and traces.

use std::fmt;

use super::shard::{KeyAnswer, KeyRequest, Offer, ShardBody, SlotsAnswer, SlotsRequest};

impl fmt::Display for KeyRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name: &str = self.into();
        let op = self.op();
        write!(f, "{name} {}.{} {}", op.shard, op.sequence, self.key())?;
        match self {
            KeyRequest::Write { record, again: false, .. } => write!(f, " = {record}"),
            KeyRequest::Write { record, again: true, .. } => write!(f, " = {record}, again"),
            KeyRequest::Read { .. } => Ok(()),
        }
    }
}

impl fmt::Display for ShardBody {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())?;
        match self {
            ShardBody::KeyAnswer(answer) => answer.fmt_details(f),
            ShardBody::SlotsRequest { shard, request } => request.fmt_details(*shard, f),
            ShardBody::SlotsAnswer { shard, answer } => answer.fmt_details(*shard, f),
            ShardBody::Delta { slot, records } => write!(f, " {slot} {records:?}"),
            ShardBody::Probe { sent, .. } => write!(f, " {}", sent.0),
            ShardBody::ProbeReply { sent, now, .. } => write!(f, " {} {now}", sent.0),
        }
    }
}

impl KeyAnswer {
    fn fmt_details(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, " {}.{}", self.op().shard, self.op().sequence)?;
        match self {
            KeyAnswer::Written { again, newer, .. } => {
                f.write_str(if *again { " again" } else { "" })?;
                newer.iter().try_for_each(|newer| write!(f, ", but holds {newer}"))
            }
            KeyAnswer::Fenced { .. } | KeyAnswer::TooLate { .. } => Ok(()),
            KeyAnswer::Found { record: Some(record), .. } => write!(f, " {record}"),
            KeyAnswer::Found { record: None, .. } => f.write_str(" nothing"),
        }
    }
}

impl SlotsRequest {
    fn fmt_details(&self, shard: u16, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SlotsRequest::Compare { shards, .. } => write!(f, " with shard {shard}/{shards}"),
            SlotsRequest::Groups { shards, part, parts, groups, .. } => {
                write!(f, " of shard {shard}/{shards} for {part}/{parts}: {groups:x?}")
            }
            SlotsRequest::Versions { ranges, .. } => ranges
                .iter()
                .try_for_each(|range| write!(f, " {} {:?}", range.slot, range.versions)),
            SlotsRequest::Pull { lacks } => write!(f, " {} slots", lacks.len()),
            SlotsRequest::Offer { offers } => {
                let versions = |offer: &Offer| match offer {
                    Offer::Whole(..) => 0,
                    Offer::Some(range) => range.versions.len(),
                };
                let versions: usize = offers.iter().map(versions).sum();
                write!(f, " {} slots, {versions} versions", offers.len())
            }
            SlotsRequest::Tombstones { slots, .. } | SlotsRequest::Collect { slots } => {
                slots.iter().try_for_each(|(slot, tombstones)| write!(f, " {slot} {tombstones:?}"))
            }
            SlotsRequest::Hints { records } => write!(f, " {records:?}"),
            SlotsRequest::List { op, slot, from } => {
                write!(f, " {}.{} {slot} from {from:x}", op.shard, op.sequence)
            }
        }
    }
}

impl SlotsAnswer {
    fn fmt_details(&self, shard: u16, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SlotsAnswer::Digest { part, parts, digest, .. } => {
                write!(f, " of shard {part}/{parts} for {shard}: {digest:x}")
            }
            SlotsAnswer::Differ { part, parts, groups, slots, .. } => {
                write!(f, " of shard {part}/{parts} for {shard}: groups {groups:?}, {slots:x?}")
            }
            SlotsAnswer::Newer { parts, .. } => parts.iter().try_for_each(|part| {
                write!(f, " {} {:?} want {:?}", part.slot, part.records, part.want)
            }),
            SlotsAnswer::Pulled { parts, .. } => {
                let records: usize = parts.iter().map(|part| part.records.len()).sum();
                write!(f, " {} slots, {records} records", parts.len())
            }
            SlotsAnswer::Wanted { wants } => {
                let keys: usize = wants.iter().map(|want| want.keys.len()).sum();
                let differ = wants.iter().filter(|want| want.differs).count();
                write!(f, " {keys} keys of {} slots, {differ} differ", wants.len())
            }
            SlotsAnswer::Held { slots, .. } => {
                slots.iter().try_for_each(|(slot, lacks)| write!(f, " {slot} but {lacks:?}"))
            }
            SlotsAnswer::Taken { versions } => write!(f, " {versions:?}"),
            SlotsAnswer::Listed { op, listed } => {
                write!(f, " {}.{} {} keys", op.shard, op.sequence, listed.keys.len())
            }
        }
    }
}
