//! Tests of requests over a real socket, in directories with short and long paths.

use super::*;
use std::os::unix::fs::PermissionsExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::sync::mpsc;

fn backup(vault: &str) -> Request {
    Request::Backup { vault: vault.to_owned(), take_over: false, is_for_reclaim: false }
}

/// An agent that refuses every backup with the vault's name.
fn answering(directory: &Path) -> tokio::task::JoinHandle<()> {
    let (sender, mut requests) = mpsc::channel::<PendingRequest>(1);
    tokio::spawn(serve(Listener::bind(directory).unwrap(), sender));
    tokio::spawn(async move {
        while let Some(asked) = requests.recv().await {
            let answer = match asked.request {
                Request::Backup { vault, .. } => Answer::Refused(vault),
                Request::Drilled | Request::Reload { .. } | Request::Check(_) => Answer::Noted,
            };
            let _ = asked.answer.send(answer);
        }
    })
}

#[tokio::test]
async fn a_state_directory_path_of_any_length_works() {
    let folder = tempfile::tempdir().unwrap();
    for name in ["s".to_owned(), "long/".repeat(60)] {
        let directory = folder.path().join(name);
        std::fs::create_dir_all(&directory).unwrap();
        let error = ask(&directory, &backup("x")).await.unwrap_err();
        assert!(matches!(error, AskError::NoAgent(_)), "{error}");
        answering(&directory);
        let answer = ask(&directory, &backup("s3://a/b")).await.unwrap();
        assert_eq!(answer, Answer::Refused("s3://a/b".to_owned()));
        let socket = std::fs::metadata(directory.join(SOCKET)).unwrap();
        assert_eq!(socket.permissions().mode() & 0o777, 0o600);
    }
}

#[tokio::test]
async fn an_old_socket_is_replaced_and_another_file_is_kept() {
    let folder = tempfile::tempdir().unwrap();
    let socket = folder.path().join(SOCKET);
    drop(std::os::unix::net::UnixListener::bind(&socket).unwrap());
    assert!(matches!(ask(folder.path(), &backup("x")).await, Err(AskError::NoAgent(_))));
    let listener = Listener::bind(folder.path()).unwrap();
    drop(listener);
    assert!(!socket.exists(), "the socket is removed with its agent");
    std::fs::write(&socket, "somebody's").unwrap();
    let refused = Listener::bind(folder.path()).unwrap_err().to_string();
    assert!(refused.contains("agent.sock") && refused.contains("not a socket"), "{refused}");
    assert_eq!(std::fs::read(&socket).unwrap(), b"somebody's");
}

#[tokio::test]
async fn malformed_requests_are_refused_with_a_reason() {
    let folder = tempfile::tempdir().unwrap();
    answering(folder.path());
    for strange in [b"\n".to_vec(), b"{\"ask\":\"everything\"}\n".to_vec(), vec![b'x'; 64 << 10]] {
        let mut stream = UnixStream::connect(folder.path().join(SOCKET)).await.unwrap();
        // It may answer before all of it was sent.
        let _ = stream.write_all(&strange).await;
        let mut said = String::new();
        let _ = stream.read_to_string(&mut said).await;
        // Closing a socket with unread data may lose the answer.
        let was_reset = strange.len() >= 64 << 10 && said.is_empty();
        assert!(was_reset || said.starts_with("{\"refused\":"), "{said}");
    }
    assert_eq!(ask(folder.path(), &Request::Drilled).await.unwrap(), Answer::Noted);
}
