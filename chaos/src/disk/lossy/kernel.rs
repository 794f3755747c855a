//! Connects the volume to the kernel through FUSE. This layer only translates numbers and errors.
//!
//! The kernel must not cache anything that a loss of power could change. So it asks for names and
//! attributes each time, passes writes on at once (no write-back cache), and drops the cached pages
//! of a file when it is opened.

use std::{ffi::OsStr, io, sync::Arc, thread, time::Duration};

use fuser::{
    Errno, FallocateFlags, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo, LockOwner, Mode, OpenAccMode,
    OpenFlags, Owner, RenameFlags, ReplyAttr, ReplyCreate, ReplyData, ReplyDirectory, ReplyEmpty, ReplyEntry, ReplyOpen, ReplyStatfs,
    ReplyWrite, Request, SecurityContext, SetAttr, WriteFlags,
};
use parking_lot::Mutex;

use super::volume::{ROOT, Volume};

/// Names and attributes are not cached.
const TTL: Duration = Duration::ZERO;
const BLOCK: u64 = 4096;
/// The reported size of a disk without a limit, in bytes.
const LENGTH: u64 = 1 << 40;

/// Answers the kernel's requests from a volume.
pub(super) struct Kernel {
    volume: Arc<Mutex<Volume>>,
}

impl Kernel {
    pub(super) fn new(volume: Arc<Mutex<Volume>>) -> Self {
        Self { volume }
    }

    fn entry(&self, number: io::Result<u64>, reply: ReplyEntry) {
        let volume = self.volume.lock();
        match number.and_then(|number| attributes(&volume, number)) {
            Ok(attr) => reply.entry(&TTL, &attr, Generation(0)),
            Err(error) => reply.error(error.into()),
        }
    }

    /// Syncs at once or, if the disk is slow, after a delay in another thread, so that other
    /// requests are not blocked.
    fn sync(&self, number: u64, reply: ReplyEmpty, sync: fn(&mut Volume, u64, (u64, u64)) -> io::Result<()>) {
        let volume = self.volume.lock();
        let (began, delay) = (volume.sync_begins(), volume.faults.fsync_delay());
        drop(volume);
        let volume = self.volume.clone();
        after(delay, move || answer(began.and_then(|began| sync(&mut volume.lock(), number, began)), reply));
    }
}

fn after(delay: Duration, act: impl FnOnce() + Send + 'static) {
    if delay.is_zero() {
        act();
    } else {
        thread::spawn(move || {
            thread::sleep(delay);
            act();
        });
    }
}

fn answer(result: io::Result<()>, reply: ReplyEmpty) {
    match result {
        Ok(()) => reply.ok(),
        Err(error) => reply.error(error.into()),
    }
}

fn attributes(volume: &Volume, number: u64) -> io::Result<FileAttr> {
    let node = volume.node(number)?;
    Ok(FileAttr {
        ino: INodeNo(number),
        size: node.size,
        blocks: node.size.div_ceil(512),
        atime: node.changed,
        mtime: node.changed,
        ctime: node.changed,
        crtime: node.changed,
        kind: if node.folder { FileType::Directory } else { FileType::RegularFile },
        perm: u16::try_from(node.mode & 0o7777).unwrap_or(0o644),
        nlink: if node.folder { 2 } else { 1 },
        uid: 0,
        gid: 0,
        rdev: 0,
        blksize: u32::try_from(BLOCK).unwrap_or(4096),
        flags: 0,
    })
}

impl Filesystem for Kernel {
    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let number = self.volume.lock().find(parent.0, name);
        self.entry(number, reply);
    }

    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        match attributes(&self.volume.lock(), ino.0) {
            Ok(attr) => reply.attr(&TTL, &attr),
            Err(error) => reply.error(error.into()),
        }
    }

    fn setattr(&self, _: &Request, ino: INodeNo, changes: SetAttr, _: Option<FileHandle>, _: bool, reply: ReplyAttr) {
        let mut volume = self.volume.lock();
        let changed = changes.size.map_or(Ok(()), |size| volume.resize(ino.0, size));
        let changed = changed.and_then(|()| changes.mode.map_or(Ok(()), |mode| volume.set_mode(ino.0, mode.bits().into())));
        match changed.and_then(|()| attributes(&volume, ino.0)) {
            Ok(attr) => reply.attr(&TTL, &attr),
            Err(error) => reply.error(error.into()),
        }
    }

    fn mkdir(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        umask: Mode,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyEntry,
    ) {
        let number = self.volume.lock().create(parent.0, name, (mode - umask).bits().into(), true);
        self.entry(number, reply);
    }

    fn create(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        umask: Mode,
        _: OpenFlags,
        _: bool,
        _: Owner,
        _: &[SecurityContext<'_>],
        reply: ReplyCreate,
    ) {
        let mut volume = self.volume.lock();
        let created = volume.create(parent.0, name, (mode - umask).bits().into(), false).and_then(|number| {
            volume.opened(number)?;
            attributes(&volume, number)
        });
        match created {
            Ok(attr) => reply.created(&TTL, &attr, Generation(0), FileHandle(0), FopenFlags::empty()),
            Err(error) => reply.error(error.into()),
        }
    }

    fn unlink(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        answer(self.volume.lock().remove(parent.0, name, false), reply);
    }

    fn rmdir(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        answer(self.volume.lock().remove(parent.0, name, true), reply);
    }

    fn rename(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        newparent: INodeNo,
        newname: &OsStr,
        flags: RenameFlags,
        _: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        if flags.contains(RenameFlags::RENAME_EXCHANGE) {
            return reply.error(Errno::EINVAL);
        }
        let no_replace = flags.contains(RenameFlags::RENAME_NOREPLACE);
        answer(self.volume.lock().rename((parent.0, name.to_owned()), (newparent.0, newname.to_owned()), no_replace), reply);
    }

    fn open(&self, _: &Request, ino: INodeNo, flags: OpenFlags, _: bool, reply: ReplyOpen) {
        // Reads from the kernel's cache could not be slowed down.
        let caching = if flags.acc_mode() == OpenAccMode::O_RDONLY { FopenFlags::FOPEN_DIRECT_IO } else { FopenFlags::empty() };
        match self.volume.lock().opened(ino.0) {
            Ok(()) => reply.opened(FileHandle(0), caching),
            Err(error) => reply.error(error.into()),
        }
    }

    fn read(&self, _: &Request, ino: INodeNo, _: FileHandle, offset: u64, size: u32, _: OpenFlags, _: Option<LockOwner>, reply: ReplyData) {
        let mut volume = self.volume.lock();
        let (file, delay) = (volume.reading(ino.0), volume.faults.read_delay());
        drop(volume);
        let read = file.and_then(|file| Volume::read_from(&file, offset, size as usize));
        after(delay, move || match read {
            Ok(bytes) => reply.data(&bytes),
            Err(error) => reply.error(error.into()),
        });
    }

    fn write(
        &self,
        _: &Request,
        ino: INodeNo,
        _: FileHandle,
        offset: u64,
        data: &[u8],
        _: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let mut volume = self.volume.lock();
        let written = volume.write(ino.0, offset, data);
        let delay = volume.faults.write_delay();
        drop(volume);
        let length = u32::try_from(data.len()).unwrap_or(u32::MAX);
        after(delay, move || match written {
            Ok(()) => reply.written(length),
            Err(error) => reply.error(error.into()),
        });
    }

    fn flush(&self, _: &Request, _: INodeNo, _: FileHandle, _: LockOwner, reply: ReplyEmpty) {
        reply.ok();
    }

    fn release(&self, _: &Request, ino: INodeNo, _: FileHandle, _: OpenFlags, _: Option<LockOwner>, _: bool, reply: ReplyEmpty) {
        self.volume.lock().closed(ino.0);
        reply.ok();
    }

    fn fsync(&self, request: &Request, ino: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        self.volume.lock().before_sync(ino.0, || std::fs::read_to_string(format!("/proc/{}/comm", request.pid())).unwrap_or_default());
        self.sync(ino.0, reply, Volume::sync_file);
    }

    fn fsyncdir(&self, _: &Request, ino: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        self.sync(ino.0, reply, Volume::sync_folder);
    }

    fn readdir(&self, _: &Request, ino: INodeNo, _: FileHandle, offset: u64, mut reply: ReplyDirectory) {
        let volume = self.volume.lock();
        let listed = match volume.list(ino.0) {
            Ok(listed) => listed,
            Err(error) => return reply.error(error.into()),
        };
        let parent = volume.node(ino.0).map_or(ROOT, |node| node.parent.max(ROOT));
        let dots = [(".".into(), ino.0), ("..".into(), parent)];
        for (at, (name, number)) in dots.into_iter().chain(listed).enumerate().skip(usize::try_from(offset).unwrap_or(usize::MAX)) {
            let folder = volume.node(number).is_ok_and(|node| node.folder);
            let kind = if folder { FileType::Directory } else { FileType::RegularFile };
            if reply.add(INodeNo(number), at as u64 + 1, kind, name) {
                break;
            }
        }
        reply.ok();
    }

    fn statfs(&self, _: &Request, _: INodeNo, reply: ReplyStatfs) {
        let volume = self.volume.lock();
        let (length, free) = match (volume.faults.full_at, volume.faults.free_percent) {
            (None, Some(percent)) => (100 << 30, (percent << 30) / BLOCK),
            (length, _) => (length.unwrap_or(LENGTH), length.unwrap_or(LENGTH).saturating_sub(volume.used()) / BLOCK),
        };
        reply.statfs(length / BLOCK, free, free, 1 << 20, 1 << 20, u32::try_from(BLOCK).unwrap_or(4096), 255, 0);
    }

    fn access(&self, _: &Request, _: INodeNo, _: fuser::AccessFlags, reply: ReplyEmpty) {
        reply.ok();
    }

    /// Only the mode that makes a file longer does something. Space is never reserved.
    fn fallocate(&self, _: &Request, ino: INodeNo, _: FileHandle, offset: u64, length: u64, mode: FallocateFlags, reply: ReplyEmpty) {
        // The error is not EOPNOTSUPP, because the kernel would then stop passing on calls of any mode.
        if !mode.is_empty() {
            return if mode == FallocateFlags::FALLOC_FL_KEEP_SIZE { reply.ok() } else { reply.error(Errno::EINVAL) };
        }
        let (mut volume, end) = (self.volume.lock(), offset + length);
        match volume.node(ino.0).map(|node| node.size).and_then(|size| if end > size { volume.resize(ino.0, end) } else { Ok(()) }) {
            Ok(()) => reply.ok(),
            Err(error) => reply.error(error.into()),
        }
    }
}
