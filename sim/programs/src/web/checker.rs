//! The check that what was created is readable after the faults, and that what was deleted stays gone.
//!
//! Only the final reads count, because a web service may lag under faults. They are repeated until they pass, so they may also lag
//! for a while. A write whose outcome is unknown allows both results.
//!
//! A page that was found through a link may have any status below 500, because it may be an item
//! that another run lacks. The write of a form counts only if the next read shows it, because its
//! error may have a status of success too.

use std::collections::BTreeMap;

use harness::{
    guest::CONFIGURATION,
    low_level::history::{AUDITOR, Outcome, RecordedOperation},
    workload::Anomaly,
};

use super::requests::{Collection, WebRequest, WebResponse};

type Operation = RecordedOperation<WebRequest, WebResponse>;

const LOST_WRITE: &str = "lost write";
const LOST_DELETE: &str = "lost delete";

/// The last write of an item, as an index into the history.
#[derive(Clone, Copy)]
enum LastWrite {
    Created(usize),
    Deleted(usize),
    Unknown,
}

/// Returns whether an operation shows that an item exists or that it does not, if it shows either.
fn shows(operation: &Operation, collection: &Collection, value: u64) -> Option<bool> {
    match (&operation.action, operation.outcome.answer()?) {
        (WebRequest::Read(other, read), WebResponse::Item { is_present, .. })
            if other == collection && *read == value =>
        {
            Some(*is_present)
        }
        (WebRequest::List(other), WebResponse::Items(values)) if other == collection => {
            Some(values.contains(&value))
        }
        _ => None,
    }
}

fn last_writes(history: &[Operation]) -> BTreeMap<u64, (&Collection, LastWrite)> {
    let mut items = BTreeMap::new();
    for (index, operation) in history.iter().enumerate() {
        if let (WebRequest::Create(collection, value), Outcome::Ok(WebResponse::Created { .. })) =
            (&operation.action, &operation.outcome)
        {
            items.insert(*value, (collection, LastWrite::Created(index)));
        }
    }

    // A delete is sent only after the reply to its create, and only once.
    for (index, operation) in history.iter().enumerate() {
        let WebRequest::Delete(collection, value) = &operation.action else { continue };
        let write = match operation.outcome {
            Outcome::Ok(WebResponse::Status(_)) => LastWrite::Deleted(index),
            Outcome::Ok(_) | Outcome::Failed(_) => continue,
            Outcome::Unknown(_) => LastWrite::Unknown,
        };
        items.insert(*value, (collection, write));
    }
    items
}

/// Returns the first anomaly. An item is wrong only if all its final reads are, so that one odd reply in a burst is not a loss.
pub(super) fn check(history: &[Operation]) -> Result<(), Anomaly> {
    let is_final = |(_, operation): &(usize, &Operation)| operation.client == AUDITOR;
    let final_reads = Vec::from_iter(history.iter().enumerate().filter(is_final));

    for (value, (collection, write)) in last_writes(history) {
        let (index, must_exist, name) = match write {
            LastWrite::Created(index) => (index, true, LOST_WRITE),
            LastWrite::Deleted(index) => (index, false, LOST_DELETE),
            LastWrite::Unknown => continue,
        };

        let mut results = final_reads
            .iter()
            .filter_map(|(read, operation)| Some((*read, shows(operation, collection, value)?)));
        let Some((read, _)) = results.clone().next() else { continue };
        if results.any(|(_, exists)| exists == must_exist) {
            continue;
        }

        let describe = |index: usize| match history[index].outcome.answer() {
            Some(response) => format!("{response:?}"),
            None => String::new(),
        };
        let explanation = format!(
            "op {index} was acknowledged ({:?} → {}), but after the faults op {read} {} its item ({:?} → {})",
            history[index].action,
            describe(index),
            if must_exist { "does not find" } else { "still finds" },
            history[read].action,
            describe(read),
        );
        return Err(Anomaly::new(name, explanation).with_operations([index, read]));
    }
    check_final_reads(history)
}

/// Withholds the verdict if a collection has items, and all its final reads have shown nothing.
fn check_final_reads(history: &[Operation]) -> Result<(), Anomaly> {
    let mut is_read = BTreeMap::<_, bool>::new();
    for operation in history.iter().filter(|operation| operation.client == AUDITOR) {
        if let WebRequest::Read(collection, _) | WebRequest::List(collection) = &operation.action
            && let Some(response) = operation.outcome.answer()
            && *response != WebResponse::Skipped
        {
            *is_read.entry((&collection.at, &collection.created_by)).or_default() |=
                *response != WebResponse::Inconclusive;
        }
    }

    let mut written = last_writes(history).into_values().map(|(collection, _)| collection);
    match written.find(|it| is_read.get(&(&it.at, &it.created_by)) == Some(&false)) {
        Some(Collection { at, read_at, .. }) => Err(Anomaly::new(
            CONFIGURATION,
            format!(
                "there is no verdict, because each final GET {at}{read_at} has the status 429 or too long a reply, so any item may be lost; raise the service's limit for the test, or lower `workload.requests`"
            ),
        )),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::web::endpoint::Address;

    const VALUE: u64 = 7_100_001;

    fn notes() -> Collection {
        Collection {
            at: Address { role: "web".into(), port: 80 },
            created_by: "POST /notes".into(),
            read_at: "/notes/{id}".into(),
        }
    }

    fn operation(client: u32, action: WebRequest, outcome: Outcome<WebResponse>) -> Operation {
        let times = Some(0);
        Operation {
            client,
            node: 1,
            action,
            invoked: 0,
            invoked_us: 0,
            returned: times,
            returned_us: times,
            outcome,
        }
    }

    fn create(outcome: Outcome<WebResponse>) -> Operation {
        operation(0, WebRequest::Create(notes(), VALUE), outcome)
    }

    fn created() -> Operation {
        create(Outcome::Ok(WebResponse::Created { status: 201, id: Some("3".into()) }))
    }

    fn delete(outcome: Outcome<WebResponse>) -> Operation {
        operation(0, WebRequest::Delete(notes(), VALUE), outcome)
    }

    fn read(client: u32, is_present: bool) -> Operation {
        let status = if is_present { 200 } else { 404 };
        let response = WebResponse::Item { status, is_present };
        operation(client, WebRequest::Read(notes(), VALUE), Outcome::Ok(response))
    }

    fn anomaly(history: &[Operation]) -> Option<&'static str> {
        check(history).err().map(|anomaly| anomaly.name)
    }

    #[test]
    fn final_read_must_find_an_acknowledged_create() {
        assert_eq!(anomaly(&[created(), read(AUDITOR, true)]), None);
        assert_eq!(anomaly(&[created(), read(0, false), read(AUDITOR, true)]), None);
        assert_eq!(anomaly(&[create(Outcome::Unknown("timeout")), read(AUDITOR, false)]), None);

        let lost = check(&[created(), read(0, true), read(AUDITOR, false)]).unwrap_err();
        assert_eq!(lost.operations, [0, 2]);
        assert_eq!(
            lost.to_string(),
            "lost write: op 0 was acknowledged (POST web:80/notes, item 7100001 → 201, with the id 3), but after the faults op 2 \
             does not find its item (GET web:80/notes/{id}, item 7100001 → 404)"
        );
    }

    #[test]
    fn outcome_of_a_delete_decides_what_the_final_read_may_find() {
        let cases = [
            (Outcome::Ok(WebResponse::Status(204)), Some(LOST_DELETE), None),
            (Outcome::Unknown("timeout"), None, None),
            (Outcome::Failed("node down"), None, Some(LOST_WRITE)),
            (Outcome::Ok(WebResponse::Skipped), None, Some(LOST_WRITE)),
        ];
        for (outcome, if_present, if_absent) in cases {
            let with =
                |exists| anomaly(&[created(), delete(outcome.clone()), read(AUDITOR, exists)]);
            assert_eq!([with(true), with(false)], [if_present, if_absent], "{outcome:?}");
        }
    }

    #[test]
    fn final_reads_that_show_nothing_give_no_verdict() {
        let request = WebRequest::Read(notes(), VALUE);
        let limited = operation(AUDITOR, request, Outcome::Ok(WebResponse::Inconclusive));
        assert_eq!(anomaly(&[created(), limited.clone()]), Some(CONFIGURATION));
        assert_eq!(anomaly(&[created(), limited, read(AUDITOR, true)]), None);
    }

    #[test]
    fn list_is_a_final_read_of_each_item() {
        let list = |values: &[u64]| {
            let values = values.iter().copied().collect();
            let response = WebResponse::Items(values);
            operation(AUDITOR, WebRequest::List(notes()), Outcome::Ok(response))
        };
        assert_eq!(anomaly(&[created(), list(&[VALUE])]), None);
        assert_eq!(anomaly(&[created(), list(&[VALUE + 1])]), Some(LOST_WRITE));
    }
}
