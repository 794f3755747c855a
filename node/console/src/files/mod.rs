//! The files of a step: their list in the panel of a run, with the preview of one. `download.rs` delivers them.
//!
//! Invariant: the content of a file reaches a page only as escaped text, or as a picture in a format without scripts.

mod download;

use maud::{Html, html};
use quorus_proto::v1;
use quorus_text as text;
use serde_json::Value;
use tonic::Status;

pub(crate) use self::download::download;
use self::download::{Reader, picture_type};
use crate::{
    offer::{command_line, in_namespace},
    pages::run::terminal,
    params::Params,
    parts::{icon, with_code},
    visitor::Visitor,
};

/// How much of a text is previewed, in bytes.
const TEXT_BYTES_MAX: u32 = 64 * 1024;
/// The largest picture that is previewed, in bytes.
const PICTURE_BYTES_MAX: u64 = 16 * 1024 * 1024;
/// The parameter of a run's page that names the previewed file, by its position.
const CHOSEN: &str = "file";

/// A file that a step has stored.
#[derive(Clone, Debug, Default)]
pub(crate) struct File {
    name: String,
    url: String,
    bytes: u64,
    sha256: String,
    is_folder: bool,
    /// The attempt that has stored it, if that is not the last one.
    earlier_attempt: Option<u32>,
}

impl File {
    /// Adds the files of an output, or of the details of a failure: the members of `files`, and `log`.
    pub(crate) fn collect(result: &Value, earlier_attempt: Option<u32>, files: &mut Vec<Self>) {
        let named = result["files"].as_object().into_iter().flatten().map(|(name, file)| (name.as_str(), file));
        for (name, file) in named.chain([("log", &result["log"])]) {
            let (Some(url), Some(sha256)) = (file["url"].as_str(), file["sha256"].as_str()) else { continue };
            if files.iter().all(|known| known.url != url) {
                let (bytes, is_folder) = (file["bytes"].as_u64().unwrap_or_default(), file["folder"] == true);
                files.push(Self { name: name.into(), url: url.into(), bytes, sha256: sha256.into(), is_folder, earlier_attempt });
            }
        }
    }

    /// The uid of the run that has stored the file. A step can hand on the files of another run.
    fn run_uid(&self) -> &str {
        self.url.rsplit('/').nth(2).unwrap_or_default()
    }

    /// The parameters of the route `file`. `None` if neither the run nor the step's child run has stored the file.
    fn address(&self, params: &Params, run: &v1::Run, step: &v1::StepState) -> Option<Params> {
        let child = step.child.iter().map(|child| (&child.run_id, &child.run_uid));
        let (id, uid) = child.chain([(&run.run_id, &run.run_uid)]).find(|(_, uid)| *uid == self.run_uid())?;
        Some(params.to_run(id, uid).with("url", &self.url).with("sha256", &self.sha256))
    }
}

/// What is shown of the chosen file.
#[derive(Debug, PartialEq, Eq)]
enum Preview {
    Text {
        text: String,
        is_whole: bool,
    },
    Picture,
    /// Why there is none.
    None(&'static str),
}

impl Preview {
    /// Decides by the first bytes of a file, never by its name.
    fn of(file: &File, first: &[u8], size: u64) -> Self {
        let is_whole = first.len() as u64 >= size;
        let text = match std::str::from_utf8(first) {
            // The part ends inside of a character.
            Err(error) if !is_whole && error.error_len().is_none() => std::str::from_utf8(&first[..error.valid_up_to()]).ok(),
            text => text.ok(),
        };
        match text.filter(|text| !text.contains('\0')) {
            _ if file.is_folder => Self::None("The download of a folder is a tar file."),
            Some("") => Self::None("The file is empty."),
            Some(text) => Self::Text { text: text.to_owned(), is_whole },
            None if picture_type(first).is_none() => Self::None("Only texts in UTF-8 and pictures have a preview."),
            None if size > PICTURE_BYTES_MAX => Self::None("The picture is too large for a preview."),
            None => Self::Picture,
        }
    }

    fn show(&self, file: &File, address: &Params) -> Html {
        html! {
            @match self {
                Self::Text { text, is_whole } => {
                    pre tabindex="0" role="region" aria-label={ "Content of " (file.name) } { (terminal(text)) }
                    @if !is_whole {
                        p class="quiet" { "These are the first " (size(text.len() as u64)) ". The download has all, and is verified." }
                    }
                }
                Self::Picture => {
                    @let picture = address.with("inline", "yes").link("file");
                    a href=(picture) title="Show in full size" { img src=(picture) alt={ "The picture " (file.name) }; }
                }
                Self::None(why) => { p class="quiet" { (why) } }
            }
        }
    }
}

/// The list of a step's files. It reads only the chosen one, because each read is an entry of the audit log.
pub(crate) async fn section(visitor: &Visitor, params: &Params, run: &v1::Run, step: &v1::StepState, files: &[File]) -> Html {
    let chosen = params.number(CHOSEN).and_then(|number| usize::try_from(number).ok()).filter(|number| *number < files.len()).unwrap_or(0);
    let mut preview = None;
    if let Some(file) = files.get(chosen)
        && let Some(address) = file.address(params, run, step)
    {
        let mut reader = Reader::new(&visitor.api, &address);
        preview = Some(reader.next(TEXT_BYTES_MAX).await.map(|part| Preview::of(file, &part.data, part.size)));
    }
    list(params, run, step, files, (chosen, preview.as_ref()))
}

fn list(
    params: &Params,
    run: &v1::Run,
    step: &v1::StepState,
    files: &[File],
    (chosen, preview): (usize, Option<&Result<Preview, Status>>),
) -> Html {
    let command =
        format!("quorus runs files {} {}{} --to .", text::shell_word(&run.run_id), text::shell_word(&step.step), in_namespace(params));
    html! {
        ul class="entries files" {
            @for (number, file) in files.iter().enumerate() {
                @let address = file.address(params, run, step);
                @let preview = preview.filter(|_| number == chosen);
                li {
                    div class="actions" {
                        (icon("file"))
                        a class="file-name" data-swap href=(params.with(CHOSEN, &number.to_string()).link("run"))
                            aria-current=[(number == chosen).then_some("true")] { bdi { (file.name) } @if file.is_folder { "/" } }
                        span class="quiet" { (size(file.bytes)) @if let Some(attempt) = file.earlier_attempt { ", of attempt " (attempt) } }
                        @if let Some(address) = address.as_ref().filter(|_| preview.is_none_or(Result::is_ok)) {
                            a class="button small" href=(address.link("file")) aria-label={ "Download " (file.name) } {
                                (icon("download")) "Download"
                            }
                        }
                    }
                    @match (preview, &address) {
                        (Some(Ok(preview)), Some(address)) => { (preview.show(file, address)) }
                        (Some(Err(status)), _) => { p class="unsure" { "The file can't be shown: " (with_code(status.message())) } }
                        (_, None) => {
                            @let search = params.elsewhere().with("filter", file.run_uid()).link("runs");
                            p class="quiet" { a class="in-text" href=(search) { "Another run" } " has stored it." }
                        }
                        _ => {}
                    }
                    @if number == chosen {
                        p class="quiet" { samp { (file.url) } }
                        p class="quiet" { "SHA-256 " samp { (file.sha256) } }
                    }
                }
            }
        }
        p class="quiet" { "This command fetches the files:" }
        (command_line(&command, &[]))
    }
}

/// For example `12 B` or `1.5 MiB`.
fn size(bytes: u64) -> String {
    match bytes.max(1).ilog(1024).min(4) {
        0 => format!("{bytes} B"),
        power => format!("{:.1} {}iB", bytes as f64 / 1024_f64.powi(power as i32), ["K", "M", "G", "T"][power as usize - 1]),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_content_decides_the_preview() {
        let of = |first: &[u8], size| Preview::of(&File { name: "a.png".into(), ..File::default() }, first, size);
        assert_eq!(of(b"<svg/>", 6), Preview::Text { text: "<svg/>".into(), is_whole: true });
        assert_eq!(of(b"a\xc3", 9), Preview::Text { text: "a".into(), is_whole: false });
        assert_eq!(of(b"\x89PNG\r\n\x1a\n", 99), Preview::Picture);
        for (first, size) in [(&b"a\xc3"[..], 2), (b"a\0", 2), (b"", 0), (b"\x89PNG\r\n\x1a\n", u64::MAX)] {
            assert!(matches!(of(first, size), Preview::None(_)), "{first:?}");
        }
    }

    #[test]
    fn only_the_files_of_the_run_have_a_download() {
        let file = |uid: &str| json!({"url": format!("s3://b/n/{uid}/build/app"), "bytes": 1_572_864, "sha256": "9f86"});
        let mut files = Vec::new();
        File::collect(&json!({"files": {"app": file("7"), "no file": 7, "other": file("8")}, "log": "a text"}), None, &mut files);
        let run = v1::Run { run_id: "r".into(), run_uid: "7".into(), ..v1::Run::default() };
        let step = v1::StepState { step: "build".into(), ..Default::default() };
        let text = list(&Params::default(), &run, &step, &files, (0, None)).into_string();
        assert_eq!((files.len(), text.matches("href=\"file?id=r").count()), (2, 1), "{text}");
        assert!(["1.5 MiB", "runs?filter=8", "quorus runs files r build --to ."].iter().all(|part| text.contains(part)), "{text}");
    }
}
