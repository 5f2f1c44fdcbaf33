"""A simulated host's working directory, and the data in that directory that survives power loss.

The directory is a real temporary directory, so every library can use it. `Disk` records what
`fsync` has made durable, and rewrites the directory after a power cut. The rules are based on ext4:

- A file's content and current name are durable after `fsync` of the file.
- A rename or deletion is durable after `fsync` of the directory.

A power cut never affects directories themselves. A file is also unaffected if, since the previous
power cut, the file was opened with `O_SYNC` or opened for writing by `sqlite3.connect`. `Disk`
tracks only the files that Python code opens for writing or overwrites with a rename, so other files
are not affected either.
"""

from __future__ import annotations

import os
import shutil
import stat
from contextlib import suppress
from pathlib import Path
from random import Random

from attrs import define

from shoal.testing.sim.file_times import FileTimes
from shoal.testing.sim.process import EPOCH, outside


@define(eq=False)
class _File:
    """A file that `Disk` tracks, usually because the program has opened the file for writing.

    Attributes:
        link: A hard link to the file, located outside the simulated host's directory. The link
            keeps the file accessible after a rename, and prevents the reuse of the file's inode
            number.
        path: The last known path.
        durable: The content that is known to be durable, usually the content at the last `fsync`.
        is_truncated: Whether the file was truncated since the last `fsync`.
        entry: The file's last durable directory entry, as a pair `(entries, name)`. `entries` is
            the directory's durable listing, a mapping from names to files. `name` is this file's
            name in that listing.
    """

    link: Path
    path: Path
    durable: bytes = b""
    is_truncated: bool = False
    entry: tuple[dict[str, _File], str] | None = None


class Disk:
    """The files of one host.

    Args:
        root: The host's directory. The constructor creates this directory.
        project: The test's working directory. Its files are copied to the host on demand. For
            example, `project/a.txt` is copied to `root/a.txt` when the program first uses
            `root/a.txt`.
        times: The virtual timestamps of the host's files.

    Attributes:
        root: The host's directory.
        times: The virtual timestamps of the host's files.
    """

    def __init__(self, root: Path, project: Path, times: FileTimes) -> None:
        self.root = root
        self.times = times
        self._prefix = f"{root}{os.sep}"
        self._project = project
        self._links = root.with_name(f"{root.name}.links")
        self._files: dict[int, _File] = {}
        self._exempt: set[int] = set()
        self._listings: dict[int, dict[str, _File]] = {}
        self._pinned: list[int] = []
        self._seen: set[Path] = set()
        self._inherited = {root}
        root.mkdir()
        times.assign(root, EPOCH * 10**9)

    def contains(self, absolute: str) -> bool:
        """Return whether the normalised absolute path `absolute` is on this simulated disk."""
        return f"{absolute}{os.sep}".startswith(self._prefix)

    def locate(self, path: str, *, listing: bool = False) -> Path | None:
        """Return the absolute form of `path`, or None if `path` is outside this simulated disk.

        Files are copied to this disk on demand. On the first use of a path, the file is copied from
        the same relative path in the test's working directory, if the file exists there. If
        `listing` is true and the path is a directory, the directory's entries are copied too,
        except for names that start with a dot. Nothing is copied into a directory that the program
        or the test created on this disk.
        """
        absolute = os.path.abspath(path)  # noqa: PTH100 - `resolve` would call the patched `lstat`
        if not self.contains(absolute):
            return None
        found = Path(absolute)
        with outside():
            self._inherit(found)
            if listing and found in self._inherited:
                for entry in (self._project / found.relative_to(self.root)).iterdir():
                    if not entry.name.startswith("."):
                        self._inherit(found / entry.name)
        return found

    def folder_of(self, descriptor: int) -> Path | None:
        """Return the directory on this disk that `descriptor` refers to, or None."""
        with outside():
            status = os.fstat(descriptor)
            if not stat.S_ISDIR(status.st_mode):
                return None
            return next((it for it in self._folders() if os.path.samestat(it.stat(), status)), None)

    def _inherit(self, path: Path) -> None:
        if path in self._seen or path == self.root:
            return
        self._seen.add(path)
        self._inherit(path.parent)
        if path.parent in self._inherited and not os.path.lexists(path):
            original = self._project / path.relative_to(self.root)
            with suppress(OSError, ValueError):  # the program's own call reports the error
                if original.is_dir():
                    path.mkdir()
                    self._inherited.add(path)
                elif original.is_file():
                    shutil.copy(original, path)
                self.times.assign(path, EPOCH * 10**9)
                self.times.check(path.parent)

    # --- writes

    def track(self, path: Path, *, is_durable: bool, truncates: bool = False) -> None:
        """Track a file that is being opened for writing, or that a rename is about to overwrite.

        Args:
            path: The file; it is ignored if it does not exist.
            is_durable: Whether the file's current content survives a power cut. Pass True if the
                file already existed, and False if opening the file created it. The argument is
                ignored if the file is already tracked.
            truncates: Whether opening the file empties it.
        """
        with outside():
            inode = _inode(path)
            if inode is None or inode in self._exempt:
                return
            file = self._files.get(inode)
            if file is None:
                file = self._files[inode] = _File(self._pin(path, inode), path)
                if is_durable:
                    self._sync_file(file, inode)
            file.is_truncated |= truncates

    def exempt(self, path: Path) -> None:
        """Treat a file as durable, so that the next simulated power cut does not change the file.

        The simulator calls this method for SQLite databases and for files opened with `O_SYNC`.
        """
        with outside():
            if (inode := _inode(path)) is not None and inode not in self._exempt:
                if self._files.pop(inode, None) is None:
                    self._pin(path, inode)
                self._exempt.add(inode)

    def watch(self, descriptor: int, path: Path) -> None:
        """Keep the timestamps of a file up to date while `descriptor` is open for writing."""
        with outside():
            status = os.fstat(descriptor)
        if status.st_ino in self._files or status.st_ino in self._exempt:
            path = self._links / str(status.st_ino)  # remains valid after a rename
        self.times.watch(descriptor, path, status)

    def _pin(self, path: Path, inode: int) -> Path:
        self._links.mkdir(exist_ok=True)
        with suppress(FileExistsError):  # on Windows, `_forget` cannot unlink an open file
            os.link(path, self._links / str(inode))
        return self._links / str(inode)

    def sync(self, descriptor: int) -> None:
        """Simulate `fsync`: make the file or directory that `descriptor` refers to durable."""
        with outside():
            status = os.fstat(descriptor)
            if (file := self._files.get(status.st_ino)) is not None:
                self._sync_file(file, status.st_ino)
            elif (folder := self.folder_of(descriptor)) is not None:
                self._sync_folder(folder)

    def sync_directory(self, path: Path) -> None:
        """Make the entries of a directory on this disk durable."""
        with outside():
            self._sync_folder(path)

    def sync_all(self) -> None:
        """Make all files and directories on this disk durable."""
        with outside():
            for file in self._files.values():
                file.durable, file.is_truncated = file.link.read_bytes(), False
            for folder in self._folders():
                self._sync_folder(folder)

    def _sync_file(self, file: _File, inode: int) -> None:
        file.durable, file.is_truncated = file.link.read_bytes(), False
        if _inode(file.path) != inode:  # renamed or deleted
            paths = (path for folder in self._folders() for path in folder.iterdir())
            if (found := next((path for path in paths if _inode(path) == inode), None)) is None:
                return
            file.path = found
        self._enter(file, self._listing(file.path.parent), file.path.name)

    def _sync_folder(self, folder: Path) -> None:
        listing = self._listing(folder)
        listing.clear()
        for name, file in self._tracked(folder).items():
            self._enter(file, listing, name)

    @staticmethod
    def _enter(file: _File, listing: dict[str, _File], name: str) -> None:
        if file.entry is not None and file.entry[0].get(file.entry[1]) is file:
            del file.entry[0][file.entry[1]]
        listing[name], file.entry = file, (listing, name)

    def _listing(self, folder: Path) -> dict[str, _File]:
        """Return the durable contents of the directory `folder`, as a dict from name to file.

        The dict omits the files that the simulated disk has never tracked.
        """
        inode = folder.stat().st_ino
        if inode not in self._listings:
            self._listings[inode] = {}
            with suppress(OSError):  # an open descriptor prevents the reuse of the inode number
                self._pinned.append(os.open(folder, os.O_RDONLY))
        return self._listings[inode]

    def _tracked(self, folder: Path) -> dict[str, _File]:
        inodes = {path.name: _inode(path) for path in sorted(folder.iterdir())}
        return {name: self._files[inode] for name, inode in inodes.items() if inode in self._files}

    def _folders(self) -> list[Path]:
        return sorted(Path(folder) for folder, _, _ in os.walk(self.root))

    # --- faults

    def cut_power(self, rng: Random) -> list[str]:
        """Discard unsynced changes, and return a description of each loss.

        With a probability of 0.5, some unsynced changes survive: all file creations, renames and
        deletions, and a prefix of each file's unsynced data.
        """
        if not self._files:
            return []
        self.times.update()
        is_partial, losses, survivors = rng.random() < 0.5, [], []
        with outside():
            for folder in self._folders():
                current = self._tracked(folder)
                kept = current if is_partial else self._listings.get(folder.stat().st_ino, {})
                for name in sorted({*current, *kept}):
                    path = folder / name
                    if name not in current and os.path.lexists(path):  # an untracked file
                        continue
                    file, content = kept.get(name), None
                    if file is not None:
                        content = _torn(file, rng) if is_partial else file.durable
                    if loss := _restore(path, content, is_same=file is current.get(name)):
                        losses.append(f"{path.relative_to(self.root)} {loss}")
                        self.times.check(path, folder)
                    survivors.append(path)
            self._forget()
        for path in survivors:  # a later rename or deletion of these files can be lost too
            self.track(path, is_durable=True)
        return losses

    def erase(self) -> None:
        """Replace the disk with an empty one."""
        with outside():
            self._forget()
            shutil.rmtree(self.root, ignore_errors=True)
            self.root.mkdir(exist_ok=True)
        self._seen, self._inherited = set(), {self.root}
        self.times.check(self.root)

    def close(self) -> None:
        """Close the directory file descriptors that this object keeps open."""
        while self._pinned:
            os.close(self._pinned.pop())

    def _forget(self) -> None:
        self.close()
        self._files, self._listings, self._exempt = {}, {}, set()
        shutil.rmtree(self._links, ignore_errors=True)


def _inode(path: Path) -> int | None:
    """Return the inode number of the regular file at `path`, or None if there is no such file."""
    try:
        status = path.lstat()
    except (OSError, ValueError):
        return None
    return status.st_ino if stat.S_ISREG(status.st_mode) else None


def _torn(file: _File, rng: Random) -> bytes:
    """Return a file's content after a torn write, which keeps a prefix of the unsynced changes."""
    old, new = b"" if file.is_truncated else file.durable, file.link.read_bytes()
    same = len(old) if new.startswith(old) else len(os.path.commonprefix([old, new]))  # noqa: RUF071
    end = rng.randint(same, len(new))
    return new[:end] + old[end:]


def _restore(path: Path, content: bytes | None, *, is_same: bool) -> str:
    """Set the file at `path` to `content` after a power cut, or delete it if `content` is None.

    Return a description of the change, or "" if the file is unchanged. `is_same` affects only the
    description: False means that `content` comes from an earlier file that had the same name.
    """
    before = path.read_bytes() if path.exists() else None
    if before == content:
        return ""
    mode = None if before is None else path.stat().st_mode
    path.unlink(missing_ok=True)
    if content is None:
        return "is gone"
    path.write_bytes(content)
    if mode is None:
        return "reappears"
    path.chmod(mode)
    if not is_same:
        return "reverts to the file that had this name before"
    return f"has {len(content)} bytes instead of {len(before or b'')}"
