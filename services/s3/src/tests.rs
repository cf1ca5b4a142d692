//! A property of every configuration document: a mistyped copy is refused, or reads back with all that it says.

mod copies;
mod cost_laws;
mod inline;
mod listed_details;
mod lost_pgs;
mod quotas;
mod served;

use bytes::Bytes;
use client::ErrorKind;
use hyper::Method;
use s3_http::xml::Element;
use s3_policy::{Account, Caller, Context};
use types::Seed;

use crate::{Administration, user_client::Call};

/// Each text and attribute with its path.
fn statements(element: &Element) -> Vec<String> {
    let mut found: Vec<String> = element.children.iter().flat_map(statements).collect();
    found.extend(element.attributes.iter().map(|(name, value)| format!("@{name}={value}")));
    found.extend(Some(element.text.trim()).filter(|text| !text.is_empty()).map(|text| format!("={text}")));
    found.into_iter().map(|rest| format!("{}/{rest}", element.name)).collect()
}

/// All copies with one structural mistake.
fn mutants(element: &Element) -> Vec<Element> {
    let mut all = Vec::new();
    let mut add = |edit: &dyn Fn(&mut Element)| {
        let mut copy = element.clone();
        edit(&mut copy);
        all.push(copy);
    };
    add(&|copy| copy.name.push('s'));
    add(&|copy| copy.name.make_ascii_lowercase());
    for suffix in [",650", ".5", " days"] {
        add(&|copy| copy.text += suffix);
    }
    for (at, child) in element.children.iter().enumerate() {
        add(&|copy| drop(copy.children.remove(at)));
        add(&|copy| copy.children.push(Element { text: child.text.replace('0', "1"), ..child.clone() }));
        add(&|copy| {
            copy.children[at] =
                Element { name: child.name.clone(), children: vec![child.clone()], ..Element::default() }
        });
        add(&|copy| copy.attributes.push((copy.children.remove(at).name, child.text.clone())));
        add(&|copy| {
            copy.children.splice(at..=at, child.children.clone());
            copy.text += &child.text;
        });
        for mutant in mutants(child) {
            add(&|copy| copy.children[at] = mutant.clone());
        }
    }
    all
}

#[test]
fn a_mistyped_document_is_refused_or_keeps_its_meaning() {
    tests_kit::for_each_seed(1..2, |seed| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(Box::pin(send_mistyped_documents(seed)));
    });
}

async fn send_mistyped_documents(seed: Seed) {
    let cluster = testing::Cluster::start(testing::Settings { osds: 1, ..Default::default() }).await.unwrap();
    let s3 = Administration::open(cluster.connect().await.unwrap()).await.unwrap();
    s3.provide_user("ada").await.unwrap();
    let parameters = [("Name".into(), "t".into())].into();
    let topic =
        s3_policy::Call { action: "CreateTopic".into(), parameters, now_ms: 0, region: "here".into(), random: [0; 64] };
    let create_topic = |account: &mut Account| account.execute(&Caller::root("ada"), &Context::default(), &topic);
    s3.gateway.storage.accounts.change("ada", async { Ok(()) }, create_topic).await.unwrap().unwrap();
    let client = s3.as_user("ada").await.unwrap();
    let create = Call::new(Method::PUT, "bucket", "", &[]).with("x-amz-acl", "log-delivery-write").unwrap();
    client.document(create.with("x-amz-bucket-object-lock-enabled", "true").unwrap(), Bytes::new()).await.unwrap();
    client.put("bucket", "k", Bytes::new()).await.unwrap();

    for (target, sample) in include_str!("tests/documents.txt").lines().map(|line| line.split_once(' ').unwrap()) {
        let (key, subresource) = target.split_once('?').unwrap();
        let send = |method, body: Vec<u8>| {
            client.document(Call::new(method, "bucket", key, &[(subresource, "")]), body.into())
        };
        send(Method::PUT, sample.into()).await.expect(sample);
        let structural = mutants(&Element::parse(sample.as_bytes()).unwrap())
            .into_iter()
            .map(|mutant| mutant.to_string().into_bytes());
        let random =
            tests_kit::mutations(sample.as_bytes(), seed).zip(0..tests_kit::count(50, 3000)).map(|(bytes, _)| bytes);
        for mutant in structural.chain(random) {
            let shown = mutant.escape_ascii();
            if let Err(error) = send(Method::PUT, mutant.clone()).await {
                assert!(matches!(error.kind, ErrorKind::Invalid | ErrorKind::Denied), "{shown}: {error}");
                continue;
            }
            let stored = match send(Method::GET, Vec::new()).await {
                Err(error) if error.kind == ErrorKind::NotFound => Vec::new(),
                document => statements(&Element::parse(&document.unwrap()).unwrap()),
            };
            for statement in statements(&Element::parse(&mutant).unwrap()) {
                let is_kept = stored.iter().any(|other| meaning(other) == meaning(&statement));
                assert!(is_kept, "{shown} was accepted without {statement}: {stored:?}");
            }
        }
    }
}

/// Removes the differences that do not matter: the spelling of a number or date, and the `And` of a filter.
fn meaning(statement: &str) -> String {
    let (path, value) = statement.split_once('=').unwrap();
    let date = s3s::dto::Timestamp::parse(s3s::dto::TimestampFormat::DateTime, value).map(s3_http::times::milliseconds);
    path.replace("/And/", "/") + &date.or(value.parse()).map_or_else(|_| value.to_owned(), |number| number.to_string())
}
