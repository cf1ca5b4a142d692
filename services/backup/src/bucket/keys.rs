//! Maps keys to paths. Each part between slashes becomes a name, with these exceptions:
//!
//! ```text
//! an empty part          %
//! . and ..               %2E and %2E%2E
//! % and NUL              %25 and %00
//! `a` beside `a/…`       a%o
//! ```

use backup_repository::{Id, Node, NodeKind, PagedTree, TreeBuilder};
use client::Result;

use crate::saver::Saver;

const OBJECT_SUFFIX: &str = "%o";

/// The names of the key's directories, and the name of its file.
pub(super) fn split(key: &str) -> (Vec<String>, String) {
    let escape = |part: &str| match part {
        "" => "%".to_owned(),
        "." | ".." => part.replace('.', "%2E"),
        _ => part.replace('%', "%25").replace('\0', "%00"),
    };
    let mut names: Vec<String> = key.split('/').map(escape).collect();
    let file = names.pop().expect("a split has at least one part");
    (names, file)
}

/// The part of a key that a name stands for.
pub(super) fn unescape(name: &[u8]) -> String {
    let name = String::from_utf8_lossy(name);
    match name.strip_suffix(OBJECT_SUFFIX).unwrap_or(&name) {
        "%" => String::new(),
        name => name.replace("%2E", ".").replace("%00", "\0").replace("%25", "%"),
    }
}

fn common_depth<T>(stack: &[(String, T)], directories: &[String]) -> usize {
    1 + stack[1..].iter().zip(directories).take_while(|((open, _), wanted)| open == *wanted).count()
}

/// Finds the nodes of a backup. With keys in their order, it reads each tree once.
pub(super) struct Finder(Vec<(String, PagedTree)>);

impl Finder {
    pub fn new(root: PagedTree) -> Self {
        Self(vec![(String::new(), root)])
    }

    pub async fn find(
        &mut self,
        read: &impl AsyncFn(Option<Id>) -> Result<PagedTree>,
        key: &str,
    ) -> Result<Option<Node>> {
        let (directories, file) = split(key);
        self.0.truncate(common_depth(&self.0, &directories));
        for name in &directories[self.0.len() - 1..] {
            let id = self.0[self.0.len() - 1].1.find(name.as_bytes())?.and_then(|node| node.subtree);
            self.0.push((name.clone(), read(id).await?));
        }
        let tree = &self.0[self.0.len() - 1].1;
        match tree.find(file.as_bytes())? {
            Some(node) if node.subtree.is_none() => Ok(Some(node)),
            _ => Ok(tree.find(format!("{file}{OBJECT_SUFFIX}").as_bytes())?.filter(|node| node.subtree.is_none())),
        }
    }
}

/// Builds the trees from keys in their order, in which all keys of one directory are adjacent.
pub(super) struct Builder(Vec<(String, TreeBuilder)>);

impl Builder {
    pub fn new(root: &str) -> Self {
        Self(vec![(root.to_owned(), TreeBuilder::default())])
    }

    pub async fn add(&mut self, saver: &Saver<'_>, key: &str, mut node: Node) -> Result<()> {
        let (directories, file) = split(key);
        self.close_to(saver, common_depth(&self.0, &directories)).await?;
        self.0.extend(directories[self.0.len() - 1..].iter().map(|name| (name.clone(), TreeBuilder::default())));
        node.name.0 = file.into();
        self.push(node)
    }

    pub async fn finish(mut self, saver: &Saver<'_>) -> Result<Node> {
        self.close_to(saver, 1).await?;
        self.close(saver).await
    }

    fn push(&mut self, node: Node) -> Result<()> {
        self.0.last_mut().expect("the root is open").1.push(node)
    }

    async fn close_to(&mut self, saver: &Saver<'_>, depth: usize) -> Result<()> {
        while self.0.len() > depth {
            let directory = self.close(saver).await?;
            self.push(directory)?;
        }
        Ok(())
    }

    async fn close(&mut self, saver: &Saver<'_>) -> Result<Node> {
        let (name, entries) = self.0.pop().expect("the root is closed last");
        let mut directory = Node::new(name, NodeKind::Dir, 0o700);
        let mut newest = None;
        let mut distinct = TreeBuilder::default();
        let mut nodes = entries.into_sorted().peekable();
        while let Some(mut node) = nodes.next().transpose()? {
            if matches!(nodes.peek(), Some(Ok(next)) if next.name == node.name) {
                node.name.0.extend(OBJECT_SUFFIX.bytes());
            }
            newest = newest.max(Some(node.mtime));
            distinct.push(node)?;
        }
        // Times that follow from the objects keep the trees of unchanged directories the same.
        directory.mtime = newest.unwrap_or_default();
        directory.subtree = Some(saver.writer.save_entries(distinct).await?);
        Ok(directory)
    }
}

#[cfg(test)]
mod tests {
    use backup_repository::Tree;

    use super::*;

    #[test]
    fn every_key_has_a_valid_path_that_leads_back_to_it() {
        for key in ["a/b", "/", "a//", "../.", "%", "%o", "a%o/%2E", "%25", "%252E", "\0", "é/…", "%00"] {
            let (mut names, file) = split(key);
            assert_eq!(unescape(format!("{file}{OBJECT_SUFFIX}").as_bytes()), unescape(file.as_bytes()));
            names.push(file);
            assert!(names.iter().all(|name| Tree::new(vec![Node::new(&**name, NodeKind::File, 0)]).is_ok()), "{key}");
            assert_eq!(names.iter().map(|name| unescape(name.as_bytes())).collect::<Vec<_>>().join("/"), key);
        }
    }
}
