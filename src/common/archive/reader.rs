//! Parses a stream into tar entries: POSIX ustar and PAX, GNU and V7.
//!
//! The `tar` crate is not used because it reads extension headers of any size into memory, splits PAX records
//! at newlines (which a file capability may contain) and skips malformed ones. Here every extension is
//! bounded. The reader does not touch the file system: names and link targets are bytes.
//!
//! Tar readers disagree about some archives: two names for one entry, a directory with a size, bytes after
//! the end marker. [`Reader::lenient`] reads those as Go's `archive/tar` does, which defines what a layer
//! means to other engines and to scanners. [`Reader::new`] rejects them.

use std::fs::File;
use std::io::BufRead;
use std::io::{Seek, SeekFrom, Write};

use orc_base::{Error, Result};

use crate::entry::{Entry, EntryKind};
use crate::header::{BLOCK, Header, number, until_nul};
use crate::limits::MAX_EXTENSION_BYTES;
use crate::name::quoted;
use crate::pax::{self, Pax};
use crate::sparse::{self, Extent, SparseMap};
use crate::stream;

const DUPLICATE_EXTENSION: &str = "duplicate extension header";

/// Passes the data of an entry to a sink, chunk by chunk.
pub type Data<'a> = dyn FnMut(&mut dyn FnMut(&[u8]) -> Result<()>) -> Result<()> + 'a;

/// A streaming tar reader.
#[derive(Debug)]
pub struct Reader<R> {
    stream: R,
    /// Unread data bytes of the current entry.
    data: u64,
    /// Zero bytes between the data and the next header.
    padding: u64,
    position: u64,
    /// Whether the two zero blocks at the end were seen.
    end_marker: bool,
    lenient: bool,
    open_ended: bool,
}

/// The extension headers before an entry.
#[derive(Default)]
struct Extensions {
    pax: Option<Pax>,
    name: Option<Vec<u8>>,
    link: Option<Vec<u8>>,
}

impl Extensions {
    fn is_empty(&self) -> bool {
        self.pax.is_none() && self.name.is_none() && self.link.is_none()
    }
}

impl<R: BufRead> Reader<R> {
    /// Reads from an uncompressed stream.
    pub fn new(stream: R) -> Self {
        Self {
            stream,
            data: 0,
            padding: 0,
            position: 0,
            end_marker: false,
            lenient: false,
            open_ended: false,
        }
    }

    /// Reads a layer. Truncation can go unnoticed, so the caller must verify the digest of the stream.
    pub fn lenient(stream: R) -> Self {
        Self {
            lenient: true,
            ..Self::new(stream)
        }
    }

    /// Accepts an archive without its last padding or end marker, as from a Go client that does not close its writer.
    #[must_use]
    pub fn open_ended(self, open_ended: bool) -> Self {
        Self { open_ended, ..self }
    }

    /// Rejects an irregularity that Go accepts, unless this reader is lenient.
    fn tolerate(&self, irregular: bool, message: &str) -> Result<()> {
        if irregular && !self.lenient {
            return Err(Error::invalid(message));
        }
        Ok(())
    }

    /// Returns the next entry, skipping any unread data of the current one. At the end of the archive,
    /// consumes the rest of the stream and returns `None`.
    pub fn next_entry(&mut self) -> Result<Option<Entry>> {
        self.skip()?;
        let mut extensions = Extensions::default();
        loop {
            let position = self.position;
            let Some(header) = self.read_header()? else {
                self.tolerate(
                    !extensions.is_empty(),
                    "the archive ends between an extension header and its entry",
                )?;
                return Ok(None);
            };
            let mut header = Header::new(header);
            let entry = header
                .check(self.lenient)
                .and_then(|()| self.process_header(&header, &mut extensions));
            let entry = entry.map_err(|error| {
                let raw = extensions.pax.as_ref().and_then(|pax| pax.path.clone());
                let name = raw.or(extensions.name.clone()).unwrap_or(header.name());
                error.within(format!(
                    "archive entry {} at offset {position}",
                    quoted(&name)
                ))
            })?;
            if entry.is_some() {
                return Ok(entry);
            }
        }
    }

    /// Passes the data of the current entry to `sink`, in chunks.
    pub fn read_data(&mut self, sink: &mut dyn FnMut(&[u8]) -> Result<()>) -> Result<()> {
        while self.data > 0 {
            let bytes = self.stream.fill_buf().map_err(stream::from_io_error)?;
            let count = bytes.len().min(saturating_usize(self.data));
            if count == 0 {
                return Err(truncated());
            }
            let result = sink(&bytes[..count]);
            self.stream.consume(count);
            self.position += count as u64;
            self.data -= count as u64;
            result?;
        }
        Ok(())
    }

    /// Passes every entry with its data to `put`. An archive without an end marker is an error.
    pub fn for_each_entry(
        mut self,
        mut put: impl FnMut(&Entry, &mut Data<'_>) -> Result<()>,
    ) -> Result<()> {
        while let Some(entry) = self.next_entry()? {
            put(&entry, &mut |sink| self.read_data(sink))?;
        }
        if !self.has_end_marker() && !self.open_ended {
            return Err(Error::invalid(
                "missing end-of-archive marker: the input is truncated or not a tar archive",
            ));
        }
        Ok(())
    }

    /// Without an end marker, the archive may have been truncated between two entries.
    /// For an open-ended reader, an end right after unpadded data counts as a marker.
    pub fn has_end_marker(&self) -> bool {
        self.end_marker
    }

    fn process_header(
        &mut self,
        header: &Header,
        extensions: &mut Extensions,
    ) -> Result<Option<Entry>> {
        match header.type_flag() {
            b'g' => {
                let bytes = self.read_extension(header)?;
                self.tolerate(
                    !extensions.is_empty(),
                    "global header follows an extension header",
                )?;
                *extensions = Extensions::default();
                if let Some(key) = pax::global_override(&bytes)? {
                    let key = quoted(key);
                    self.tolerate(
                        true,
                        &format!("a global PAX header sets {key} for all entries"),
                    )?;
                }
                Ok(None)
            }
            b'x' => {
                let bytes = self.read_extension(header)?;
                self.tolerate(extensions.pax.is_some(), DUPLICATE_EXTENSION)?;
                extensions.pax = Some(pax::parse(&bytes)?);
                Ok(None)
            }
            b'L' => {
                let name = self.read_long_name(header)?;
                self.tolerate(extensions.name.is_some(), DUPLICATE_EXTENSION)?;
                extensions.name = Some(name);
                Ok(None)
            }
            b'K' => {
                let link = self.read_long_name(header)?;
                self.tolerate(extensions.link.is_some(), DUPLICATE_EXTENSION)?;
                extensions.link = Some(link);
                Ok(None)
            }
            _ => self
                .build_entry(header, std::mem::take(extensions))
                .map(Some),
        }
    }

    fn build_entry(&mut self, header: &Header, extensions: Extensions) -> Result<Entry> {
        let pax = extensions.pax.unwrap_or_default();
        self.tolerate(
            extensions.name.is_some() && pax.path.is_some(),
            "both a GNU long name and a PAX path are set",
        )?;
        self.tolerate(
            extensions.link.is_some() && pax.link.is_some(),
            "both a GNU long link name and a PAX linkpath are set",
        )?;
        let mut size = match pax.size {
            Some(size) => size,
            // Some writers store the target's size in a hard link, but no reader expects data to follow.
            None if header.type_flag() == b'1' => header.number(124..136, "size").map(|_| 0)?,
            None => header.number(124..136, "size")?,
        };
        let has_pax_sparse = pax.sparse != pax::Sparse::default();
        let name = pax.sparse.name.clone();
        let is_effective = |text: &Vec<u8>| !(self.lenient && text.is_empty());
        let name = name.or(extensions.name.filter(is_effective)).or(pax.path);
        let name = name.unwrap_or_else(|| header.name());
        let link = extensions.link.filter(is_effective).or(pax.link);
        let link = link.unwrap_or_else(|| header.link());
        if size != 0 && header.has_no_data(&name) {
            self.tolerate(
                true,
                &format!("not a regular file, but has {size} bytes of data"),
            )?;
            size = 0;
        }
        self.begin_data(size)?;
        let kind = match header.type_flag() {
            b'S' if has_pax_sparse => {
                return Err(sparse::invalid_map("both GNU and PAX formats are used"));
            }
            b'S' => EntryKind::Sparse(self.read_gnu_sparse_map(header, size)?),
            b'0' | 0 if has_pax_sparse => {
                EntryKind::Sparse(self.read_pax_sparse_map(&pax.sparse, size)?)
            }
            _ if has_pax_sparse => {
                return Err(sparse::invalid_map("the entry is not a regular file"));
            }
            kind => header.entry_kind(kind, &name, link, size)?,
        };
        let is_file = matches!(kind, EntryKind::File(_));
        self.tolerate(
            is_file && name.ends_with(b"/"),
            "regular file name ends with a slash",
        )?;
        if name.is_empty() {
            return Err(Error::invalid("empty name"));
        }
        Ok(Entry {
            name,
            kind,
            mode: header.mode()?,
            uid: pax.uid.map_or_else(|| header.owner(108..116, "uid"), Ok)?,
            gid: pax.gid.map_or_else(|| header.owner(116..124, "gid"), Ok)?,
            mtime: pax.mtime.map_or_else(|| header.mtime(), Ok)?,
            xattrs: pax.xattrs,
        })
    }

    /// Sets the data size and padding of the current entry. Rejects an impossible size.
    fn begin_data(&mut self, size: u64) -> Result<()> {
        if size > i64::MAX as u64 - BLOCK as u64 {
            return Err(Error::invalid(format!("size {size} is out of range")));
        }
        self.data = size;
        self.padding = size.next_multiple_of(BLOCK as u64) - size;
        Ok(())
    }

    /// Reads the data of an extension header and skips its padding.
    fn read_extension(&mut self, header: &Header) -> Result<Vec<u8>> {
        let bytes = self.extension_data(header)?;
        self.skip()?;
        Ok(bytes)
    }

    /// Reads a GNU long name or link target. If it has no NUL, some readers end it at its size and others at
    /// the first NUL in the padding, so both must give the same result.
    fn read_long_name(&mut self, header: &Header) -> Result<Vec<u8>> {
        let bytes = self.extension_data(header)?;
        let mut first_padding_byte = None;
        self.data += std::mem::take(&mut self.padding);
        self.read_data(&mut |chunk| {
            first_padding_byte = first_padding_byte.or(chunk.first().copied());
            Ok(())
        })?;
        let continues = !bytes.contains(&0) && first_padding_byte.is_some_and(|byte| byte != 0);
        self.tolerate(continues, "unterminated long name")?;
        Ok(until_nul(&bytes).to_vec())
    }

    fn extension_data(&mut self, header: &Header) -> Result<Vec<u8>> {
        let size = header.number(124..136, "size")?;
        if size > MAX_EXTENSION_BYTES {
            return Err(Error::exhausted(format!(
                "extension header is too large: {size} bytes (limit {MAX_EXTENSION_BYTES})"
            )));
        }
        self.begin_data(size)?;
        let mut bytes = Vec::with_capacity(saturating_usize(size));
        self.read_data(&mut |chunk| {
            bytes.extend_from_slice(chunk);
            Ok(())
        })?;
        Ok(bytes)
    }

    /// Reads the sparse map from an old GNU header and its extension blocks, which precede the data.
    fn read_gnu_sparse_map(&mut self, header: &Header, size: u64) -> Result<SparseMap> {
        if !header.is_gnu() {
            return Err(sparse::invalid_map("the header is not in GNU format"));
        }
        let real_size = header.number(483..495, "real size")?;
        let mut extents = Vec::new();
        let mut more = parse_gnu_extents(
            header.sparse_table(),
            header.has_extended_sparse_table(),
            &mut extents,
        )?;
        while more {
            let mut block = [0; BLOCK];
            self.read_block(&mut block)?;
            more = parse_gnu_extents(&block[..504], block[504] != 0, &mut extents)?;
        }
        SparseMap::new(real_size, extents, size)
    }

    fn read_pax_sparse_map(&mut self, sparse: &pax::Sparse, size: u64) -> Result<SparseMap> {
        let real_size = sparse.real_size;
        let real_size = real_size.ok_or_else(|| sparse::invalid_map("missing file size"))?;
        match (sparse.major.unwrap_or(0), sparse.minor.unwrap_or(0)) {
            (1, 0) => {
                let extents = self.read_sparse_map_v1()?;
                SparseMap::new(real_size, extents, self.data)
            }
            (0, _) => {
                let map = sparse.map.as_deref();
                let map = map.ok_or_else(|| sparse::invalid_map("missing extents"))?;
                SparseMap::new(real_size, sparse::extents_from_pairs(map)?, size)
            }
            (major, minor) => Err(Error::unsupported(format!(
                "unsupported sparse file format {major}.{minor}"
            ))),
        }
    }

    /// Reads the sparse map of PAX format 1.0, which occupies whole blocks before the data.
    fn read_sparse_map_v1(&mut self) -> Result<Vec<Extent>> {
        let mut lines = sparse::MapParser::default();
        loop {
            let mut block = [0; BLOCK];
            let left = self.data.checked_sub(BLOCK as u64);
            let left = left.ok_or_else(|| sparse::invalid_map("unexpected end of data"))?;
            self.read_block(&mut block)?;
            self.data = left;
            if let Some(extents) = lines.feed(&block)? {
                return Ok(extents);
            }
        }
    }

    /// Skips the remaining data and padding of the current entry.
    fn skip(&mut self) -> Result<()> {
        self.read_data(&mut |_| Ok(()))?;
        let padding = std::mem::take(&mut self.padding);
        let skipped = self.discard(padding)?;
        // Older versions of umoci and stacker end a layer right after its last file, without padding.
        self.end_marker |= self.open_ended && padding > 0 && skipped == 0;
        if skipped < padding && !self.lenient && !self.open_ended {
            return Err(truncated());
        }
        Ok(())
    }

    /// Skips up to `limit` bytes and returns how many were skipped.
    fn discard(&mut self, limit: u64) -> Result<u64> {
        let mut left = limit;
        while left > 0 {
            let available = self.stream.fill_buf().map_err(stream::from_io_error)?.len();
            if available == 0 {
                break;
            }
            let count = available.min(saturating_usize(left));
            self.stream.consume(count);
            left -= count as u64;
        }
        self.position += limit - left;
        Ok(limit - left)
    }

    /// Returns `None` at the end of the archive.
    fn read_header(&mut self) -> Result<Option<[u8; BLOCK]>> {
        if self
            .stream
            .fill_buf()
            .map_err(stream::from_io_error)?
            .is_empty()
        {
            return Ok(None);
        }
        let mut block = [0; BLOCK];
        self.read_block(&mut block)?;
        if block != [0; BLOCK] {
            return Ok(Some(block));
        }
        self.read_trailer()?;
        Ok(None)
    }

    /// Reads everything after the first zero block. Only a lenient reader accepts non-zero bytes, and only
    /// after the second zero block.
    fn read_trailer(&mut self) -> Result<()> {
        let begin = self.position;
        loop {
            let bytes = self.stream.fill_buf().map_err(stream::from_io_error)?;
            let count = bytes.len();
            if count == 0 {
                self.end_marker = self.position - begin >= BLOCK as u64;
                return Ok(());
            }
            let marker_left = BLOCK.saturating_sub(saturating_usize(self.position - begin));
            let checked = if self.lenient { marker_left } else { count };
            if bytes.iter().take(checked).any(|byte| *byte != 0) {
                return Err(Error::invalid(
                    "trailing garbage or a second archive after the end-of-archive marker",
                ));
            }
            self.stream.consume(count);
            self.position += count as u64;
        }
    }

    fn read_block(&mut self, block: &mut [u8; BLOCK]) -> Result<()> {
        let mut filled = 0;
        while filled < BLOCK {
            let bytes = self.stream.fill_buf().map_err(stream::from_io_error)?;
            let count = bytes.len().min(BLOCK - filled);
            if count == 0 {
                return Err(truncated());
            }
            block[filled..filled + count].copy_from_slice(&bytes[..count]);
            self.stream.consume(count);
            filled += count;
        }
        self.position += BLOCK as u64;
        Ok(())
    }
}

fn saturating_usize(size: u64) -> usize {
    usize::try_from(size).unwrap_or(usize::MAX)
}

fn truncated() -> Error {
    Error::invalid("the archive is truncated in the middle of an entry")
}

/// Appends the non-empty 24-byte pairs in `table`. Returns whether another block of them follows.
fn parse_gnu_extents(table: &[u8], more: bool, extents: &mut Vec<Extent>) -> Result<bool> {
    for pair in table.as_chunks::<24>().0.iter().filter(|pair| pair[0] != 0) {
        extents.push(Extent {
            offset: number(&pair[..12]).ok_or_else(|| sparse::invalid_map("malformed number"))?,
            length: number(&pair[12..]).ok_or_else(|| sparse::invalid_map("malformed number"))?,
        });
    }
    sparse::check_count(extents.len())?;
    Ok(more)
}

/// Writes the data at the offsets in `map`, leaving holes in between.
pub(crate) fn write_sparse(mut file: &File, map: &SparseMap, data: &mut Data<'_>) -> Result<()> {
    file.set_len(map.size)?;
    let mut extents = map.extents.iter().filter(|extent| extent.length > 0);
    let mut left = 0;
    data(&mut |mut bytes| {
        while !bytes.is_empty() {
            if left == 0 {
                let extent = extents.next();
                let extent =
                    extent.ok_or_else(|| Error::internal("data exceeds the sparse map"))?;
                file.seek(SeekFrom::Start(extent.offset))?;
                left = extent.length;
            }
            let count = bytes.len().min(usize::try_from(left).unwrap_or(usize::MAX));
            file.write_all(&bytes[..count])?;
            bytes = &bytes[count..];
            left -= count as u64;
        }
        Ok(())
    })
}
