#!/usr/bin/python3 -IS
"""Makes build contexts and describes the results of builds, in the same words on every host and day.

Scenarios find it at /run/compat/files.py.

    files.py make PATH[:OPTION...]...   creates files, and directories if PATH ends with a slash
    files.py serve                      serves /tmp/project on 127.0.0.1:8000, in the background
    files.py image                      describes the output of `docker save` on standard input
    files.py export [DIRECTORY]         describes an exported file system: a directory, or a tar on standard input

The options of `make` are an octal mode, `to=TARGET` for a symlink, `same=PATH` for a hard link, `owner=ID`, `fifo`,
`empty`, the keys of XATTRS and FILTERS, and `tar=LAYOUT` with a key of FORMATS. A file's time depends on its path.
Descriptions leave out what is unchanged from the test image, and call every recent time `now`.
"""

import bz2
import gzip
import io
import json
import lzma
import os
import re
import stat
import sys
import tarfile
import zlib

BASE_IMAGE = "/run/images/busybox.tar"
RECENT = 1_600_000_000
# cap_net_bind_service=ep
CAPABILITY = bytes([1, 0, 0, 2, 0, 4]) + bytes(14)
# u::rw-,u:100:r--,g::---,m::r--,o::--- (linux/posix_acl_xattr.h)
ACL = bytes.fromhex("02000000 0100060000000000 0200040064000000 0400000000000000 1000040000000000 2000000000000000")
XATTRS = {
    "capability": ("security.capability", CAPABILITY),
    "xattr": ("user.origin", b"web"),
    "acl": ("system.posix_acl_access", ACL),
}
XATTR = "SCHILY.xattr."

LAYOUTS = {
    "flat": "one.txt two.sh:755",
    "top": "pkg/:750 pkg/bin/ pkg/bin/run:4755:owner=1000 pkg/current:to=bin pkg/doc:owner=33 pkg/copy:same=pkg/doc:owner=33",
    "dot": "./:700:owner=1000 ./conf/:owner=1000 ./conf/app.ini:600:owner=1000 ./index.html",
    "implied": "a/b/c.txt:owner=1000 a/d.txt",
    "rootfs": "./ ./etc/:750 ./etc/app.conf ./tmp/ ./usr/bin/tool:755:capability ./var/www/index.html:xattr",
    "absolute": "/opt/x/ /opt/x/file /opt/x/out:to=../../../etc/passwd",
    "twice": "f:600 d/ d/x f:640 d pipe:fifo",
    "long": f"{'n' * 60}/ {'n' * 60}/{'é' * 30}.txt",
    "acl": "shared:640:acl",
    "nothing": "",
}
FORMATS = {"pax": tarfile.PAX_FORMAT, "gnu": tarfile.GNU_FORMAT, "ustar": tarfile.USTAR_FORMAT}


def zstd(data):
    """A frame with one raw block (RFC 8878)."""
    return b"\x28\xb5\x2f\xfd\x00\x38" + (len(data) << 3 | 1).to_bytes(3, "little") + data


def without_end(data):
    return data[: -(-len(data.rstrip(b"\0")) // 512) * 512]


FILTERS = {
    "gzip": lambda data: gzip.compress(data, mtime=0),
    "members": lambda data: gzip.compress(data[:700], mtime=0) + gzip.compress(data[700:], mtime=0),
    "bzip2": bz2.compress,
    "xz": lambda data: lzma.compress(data, preset=0),
    "lzma": lambda data: lzma.compress(data, lzma.FORMAT_ALONE, preset=0),
    "zstd": zstd,
    "unended": without_end,
    "cut": lambda data: without_end(data)[:-510],
    "padded": lambda data: data + bytes(1024),
    "signed": lambda data: data + b"a signature\n" * 50,
}


def parse(word):
    path, *words = word.split(":")
    options = dict(word.partition("=")[::2] for word in words)
    mode = next((int(key, 8) for key in options if key.isdigit()), 0o755 if path.endswith("/") else 0o644)
    return path, mode, options, dict(XATTRS[key] for key in options if key in XATTRS)


def time_of(path):
    return 1_000_000_000 + zlib.crc32(os.path.normpath(path).encode()) % 1000


def archive(layout, options):
    out = io.BytesIO()
    form = next((FORMATS[key] for key in options if key in FORMATS), tarfile.PAX_FORMAT)
    comment = {"comment": "as from git archive"} if "global" in options else None
    with tarfile.open(fileobj=out, mode="w", format=form, pax_headers=comment) as tar:
        for path, mode, member, xattrs in map(parse, LAYOUTS[layout].split()):
            info, data = tarfile.TarInfo(path), b""
            info.mode, info.mtime, info.uid = mode, time_of(member.get("same", path)), int(member.get("owner", 0))
            info.gid, info.uname, info.linkname = info.uid, "nobody", member.get("to") or member.get("same", "")
            info.pax_headers = {XATTR + name: value.decode() for name, value in xattrs.items()}
            types = {"to": tarfile.SYMTYPE, "same": tarfile.LNKTYPE, "fifo": tarfile.FIFOTYPE}
            plain = tarfile.DIRTYPE if path.endswith("/") else tarfile.REGTYPE
            info.type = next((types[key] for key in member if key in types), plain)
            if info.isreg():
                data = f"from {layout}\n".encode()
            info.size = len(data)
            tar.addfile(info, io.BytesIO(data))
    return out.getvalue()


def make(words):
    touched = set()
    for path, mode, options, xattrs in map(parse, words):
        os.makedirs(os.path.dirname(path) or ".", exist_ok=True)
        parts = path.rstrip("/").split("/")
        touched.update("/".join(parts[: count + 1]) for count in range(len(parts)))
        if "to" in options:
            os.symlink(options["to"], path)
            continue
        if "same" in options:
            os.link(options["same"], path)
            continue
        if "fifo" in options:
            os.mkfifo(path)
        elif not path.endswith("/"):
            # The directory's name keeps the steps of one scenario out of the cache of another.
            data = b"" if "empty" in options else f"{os.path.basename(os.getcwd())} {path}\n".encode()
            data = archive(options["tar"], options) if "tar" in options else data
            for key in filter(FILTERS.__contains__, options):
                data = FILTERS[key](data)
            with open(path, "wb") as file:
                file.write(data)
        os.chown(path, int(options.get("owner", 0)), int(options.get("owner", 0)))
        os.chmod(path, mode)
        for name, value in xattrs.items():
            os.setxattr(path, name, value)
    for path in sorted(touched):
        os.utime(path, (time_of(path), time_of(path)), follow_symlinks=False)


def serve():
    from http.server import HTTPServer, SimpleHTTPRequestHandler

    class Handler(SimpleHTTPRequestHandler):
        def __init__(self, *arguments):
            super().__init__(*arguments, directory="/tmp/project")

    try:
        server = HTTPServer(("127.0.0.1", 8000), Handler)
    except OSError:
        return  # An earlier scenario has started it.
    if os.fork() == 0:
        os.setsid()
        os.closerange(0, server.fileno())
        Handler.log_message = lambda *_: None
        server.serve_forever()


def describe(mode, owner, mtime, xattrs, data):
    if b"\0" in data or not data.isascii():
        text = "binary"
    else:
        text = json.dumps(data.decode()) if data else ""
    time = "now" if mtime > RECENT else str(int(mtime))
    return " ".join(filter(None, [stat.filemode(mode), f"{owner[0]}:{owner[1]}", time, *sorted(xattrs), text]))


def apply_tar(source, tree, keeps=lambda _: True):
    """Applies a layer to `tree`, which maps each path to its description and an identity of its inode."""
    types = {b"2": stat.S_IFLNK, b"3": stat.S_IFCHR, b"4": stat.S_IFBLK, b"5": stat.S_IFDIR, b"6": stat.S_IFIFO}
    lower = set(tree)

    def remove(prefix):
        for path in [path for path in lower if (path + "/").startswith(prefix)]:
            tree.pop(path, None)

    with tarfile.open(fileobj=source) as tar:
        for info in tar:
            path = os.path.normpath("/" + info.name)
            directory, name = os.path.split(path)
            if name == ".wh..wh..opq":
                lower.discard(directory)
                remove(directory + "/")
            elif name.startswith(".wh."):
                remove(os.path.join(directory, name[4:], ""))
            elif info.islnk():
                tree[path] = tree[os.path.normpath("/" + info.linkname)]
            elif name:
                if not info.isdir() and path in tree:
                    remove(path + "/")
                data = tar.extractfile(info).read(4096) if info.isreg() else info.linkname.encode()
                xattrs = [key.removeprefix(XATTR) for key in info.pax_headers if key.startswith(XATTR)]
                mode = types.get(info.type, stat.S_IFREG) | (0o777 if info.issym() else info.mode & 0o7777)
                tree[path] = describe(mode, (info.uid, info.gid), info.mtime, filter(keeps, xattrs), data), object()
            lower.discard(path)
    return tree


def read_directory(root):
    tree = {}
    for directory, directories, files in os.walk(root):
        for path in (os.path.join(directory, name) for name in directories + files):
            info, data = os.lstat(path), b""
            if stat.S_ISLNK(info.st_mode):
                data = os.fsencode(os.readlink(path))
            elif stat.S_ISREG(info.st_mode):
                with open(path, "rb") as file:
                    data = file.read(4096)
            # buildx loses capabilities, because it sets the owner last.
            xattrs = [name for name in os.listxattr(path, follow_symlinks=False) if name.startswith("user.")]
            text = describe(info.st_mode, (info.st_uid, info.st_gid), info.st_mtime, xattrs, data)
            tree[path.removeprefix(root)] = text, info.st_ino
    return tree


def show(tree):
    base, first_links = {}, {}
    if "/bin/busybox" in tree:
        with open(BASE_IMAGE, "rb") as file:
            apply_tar(file, base)
    for path in sorted({*tree, *base}):
        text, inode = tree.get(path, ("removed", path))
        if path == "/etc":
            # Docker changes its time when it adds the mount points for a RUN step.
            text = re.sub(r"\d{10}", "now", text)
        first = first_links.setdefault(inode, path)
        if first != path:
            print(path, "is", first)
        elif text != base.get(path, [None])[0]:
            print(path, text)


def image(source):
    with tarfile.open(fileobj=source) as tar:
        (manifest,) = json.load(tar.extractfile("manifest.json"))
        tree = {}
        for layer in manifest["Layers"] or []:
            # Docker saves no other attribute, though its containers see them.
            apply_tar(tar.extractfile(layer), tree, lambda name: name == "security.capability")
        config = json.load(tar.extractfile(manifest["Config"]))
    show(tree)
    settings = {key: value for key, value in {**config["config"], "author": config.get("author")}.items() if value}
    settings.pop("ArgsEscaped", None)  # It has a meaning only on Windows.
    settings["Env"] = [line for line in settings.get("Env", []) if not line.startswith("PATH=/usr/local/sbin:")]
    print(json.dumps(settings, sort_keys=True))


def main(command, *arguments):
    if command == "make":
        make(arguments)
    elif command == "serve":
        serve()
    elif command == "image":
        image(io.BytesIO(sys.stdin.buffer.read()))
    elif command == "export":
        show(read_directory(*arguments) if arguments else apply_tar(io.BytesIO(sys.stdin.buffer.read()), {}))
    else:
        sys.exit(__doc__)


if __name__ == "__main__":
    main(*sys.argv[1:])
