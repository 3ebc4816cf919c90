//! Where Azure's requests differ from S3's: blocks, listings, and deletions in batches.

use super::{Answer, Request, State, decoded, http_date};
use std::collections::BTreeMap;
use std::fmt::Write as _;

/// The one deletion in a batch.
pub(super) fn deletion(batch: Request) -> Request {
    let body = String::from_utf8_lossy(&batch.body).into_owned();
    let path = body.split_once("DELETE ").unwrap().1.split([' ', '?']).next().unwrap();
    let key = decoded(path.split_once("backups/").unwrap().1);
    Request { method: "DELETE".to_owned(), key, query: BTreeMap::new(), ..batch }
}

/// The answer to a batch succeeds, and has that to the deletion inside.
pub(super) fn batch((status, _, _): &Answer) -> Answer {
    let reason = match status {
        403 => "This request is not authorized to perform this operation using this permission.",
        409 => "This operation is not permitted as the blob is immutable due to a policy.",
        _ => "Accepted",
    };
    let body = format!(
        "--part\r\nContent-Type: application/http\r\nContent-ID: 0\r\n\r\n\
         HTTP/1.1 {status} {reason}\r\nx-ms-version: 2023-11-03\r\n\r\n\r\n--part--\r\n"
    );
    (202, "Content-Type: multipart/mixed; boundary=part\r\n".to_owned(), body.into_bytes())
}

impl State {
    pub(super) fn serve_azure(&mut self, request: &Request) -> String {
        let block = |id: &str| (request.key.clone(), id.to_owned());
        match request.get("comp") {
            "block" => {
                self.blocks.insert(block(request.get("blockid")), request.body.clone());
            }
            "blocklist" => {
                let list = String::from_utf8_lossy(&request.body);
                let ids = list.split("<Uncommitted>").skip(1).filter_map(|it| it.split('<').next());
                let parts: Vec<_> = ids.map(|id| self.blocks.remove(&block(id)).unwrap()).collect();
                self.write(request.key.clone(), parts.concat());
            }
            _ => return self.list_blobs(request),
        }
        String::new()
    }

    fn list_blobs(&self, request: &Request) -> String {
        let mut text = "<EnumerationResults><Blobs>".to_owned();
        let (keys, folders) = self.listed(request);
        for key in keys {
            let (size, time) = (self.objects[key].len(), http_date(self.written[key]));
            write!(
                text,
                "<Blob><Name>{key}</Name><Properties><Last-Modified>{time}</Last-Modified>\
                 <Content-Length>{size}</Content-Length><Content-Type>a/b</Content-Type>\
                 <AccessTier>{}</AccessTier></Properties></Blob>",
                self.class(key, request)
            )
            .unwrap();
        }
        for folder in folders {
            write!(text, "<BlobPrefix><Name>{folder}</Name></BlobPrefix>").unwrap();
        }
        text + "</Blobs></EnumerationResults>"
    }
}
