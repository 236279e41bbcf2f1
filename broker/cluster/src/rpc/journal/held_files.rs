//! Lets a restarted broker say that it still has journal files, before it can use its bucket.
//!
//! A *shard* is a database of partitions that one broker, its *owner*, writes. Another broker, a *member*, keeps the
//! writes that the bucket lacks in *journal files*, and the next owner needs them. If the member is restarting, that
//! owner sends it a *question* over plain TCP: do you have the files of this shard and *incarnation* (run of a process)?
//!
//! Without the bucket, the restarted broker has no certificate, so neither side is authenticated. A "yes" therefore
//! only makes the owner go on waiting for the member, until an operator ends the wait. No write is sent, and no file is
//! changed.

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use lockgate_cluster_state::journal::JournalMember;
use lockgate_cluster_state::{Incarnation, ShardId};
use lockgate_common::limits;
use lockgate_config::Config;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

use super::folder::{PRIVATE_FOLDER, configured_folder, origin_of_boot, origin_of_cluster};
use super::tail_files::read_header;

/// A question has this text, the shard's number and the member's incarnation.
const QUESTION_START: &[u8] = b"lockgate-journal-files?";
const QUESTION_BYTES: usize = QUESTION_START.len() + size_of::<ShardId>() + size_of::<u128>();
/// The only answer. A broker without the files closes the connection.
const YES: [u8; 4] = *b"held";
/// Limit for a question and its answer, at both ends.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The files that earlier processes have left since the machine's boot. Each *membership*, a pair of shard and process,
/// has a subfolder with a *header* file that describes it.
#[derive(Default)]
pub struct HeldFiles {
    /// The encoded questions to which the answer is yes: one for each membership.
    questions: Vec<Vec<u8>>,
    /// For each membership with unflushed writes, the text from its header that names the cluster and the bucket.
    origins_of_writes: Vec<String>,
    folder: PathBuf,
}

impl HeldFiles {
    /// Reads the headers in the journal folder. Unreadable files are skipped: opening the folder reports them later.
    pub fn find(config: &Config) -> Self {
        let Some(parent) = configured_folder(config) else { return Self::default() };
        let Ok(boot) = origin_of_boot() else { return Self::default() };
        Self::find_in(parent, &boot)
    }

    /// Reads the headers below `parent`, and skips those whose origin does not begin with `boot`, the name of the
    /// current boot.
    pub(super) fn find_in(parent: &Path, boot: &str) -> Self {
        let mut files = Self { folder: parent.join(PRIVATE_FOLDER), ..Self::default() };
        let Ok(entries) = fs::read_dir(&files.folder) else { return files };

        for entry in entries.flatten() {
            let Ok(header) = read_header(&entry.path()) else { continue };
            let Some(origin) = header.origin.strip_prefix(boot.as_bytes()) else { continue };
            files.questions.push(question(header.shard, header.member));

            // `start..end` are the bytes of the writes that the bucket may lack.
            let has_unflushed_writes = header.end > header.start;
            if has_unflushed_writes {
                files.origins_of_writes.push(String::from_utf8_lossy(origin).into_owned());
            }
        }
        files
    }

    /// Fails if the folder has unflushed writes of another cluster, as after a typo in `cluster.url`. Opening the
    /// folder for this cluster would discard them.
    pub fn check_cluster(&self, cluster_id: &str) -> anyhow::Result<()> {
        let own_cluster = origin_of_cluster(cluster_id);
        anyhow::ensure!(
            self.origins_of_writes.iter().all(|origin| origin.starts_with(&own_cluster)),
            "the journal files have records of another cluster than the one at `cluster.url`; correct the URL, or \
             delete {} to give them up, and restart the broker",
            self.folder.display()
        );
        Ok(())
    }

    pub fn is_empty(&self) -> bool {
        self.questions.is_empty()
    }

    /// Answers the question on the internal listener, and closes all other connections.
    pub async fn serve(&self, listener: &TcpListener) -> Infallible {
        let mut connections = FuturesUnordered::new();
        loop {
            tokio::select! {
                accepted = listener.accept(), if connections.len() < limits::PEER_HANDSHAKES => match accepted {
                    Ok((stream, _)) => connections.push(timeout(TIMEOUT, self.answer(stream))),
                    Err(error) => {
                        tracing::warn!(%error, "internal listener failed to accept a connection");
                        sleep(limits::ACCEPT_RETRY).await;
                    }
                },
                Some(_) = connections.next() => {}
            }
        }
    }

    async fn answer(&self, mut stream: TcpStream) -> io::Result<()> {
        let mut received_question = vec![0; QUESTION_BYTES];
        stream.read_exact(&mut received_question).await?;
        if self.questions.contains(&received_question) {
            stream.write_all(&YES).await?;
        }
        Ok(())
    }

    /// Whether a starting broker at the member's address says that it has the member's files of this shard.
    pub async fn are_at(member: &JournalMember, shard: ShardId) -> bool {
        matches!(timeout(TIMEOUT, ask(member, shard)).await, Ok(Ok(YES)))
    }
}

/// Sends the question to the member's address, and returns the answer.
async fn ask(member: &JournalMember, shard: ShardId) -> io::Result<[u8; YES.len()]> {
    let mut stream = TcpStream::connect(&*member.address).await?;
    stream.write_all(&question(shard, member.incarnation)).await?;

    let mut answer = [0; YES.len()];
    stream.read_exact(&mut answer).await?;
    Ok(answer)
}

fn question(shard: ShardId, member: Incarnation) -> Vec<u8> {
    [QUESTION_START, &shard.to_be_bytes(), member.0.as_bytes()].concat()
}
