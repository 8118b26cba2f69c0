"""RocksDB's checksum code, compiled as for the shipped programs, is right with and without the processor's instructions."""

import json
import os
import platform
import subprocess
import tempfile
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
FLAGS = ["-std=c++20", "-DROCKSDB_PLATFORM_POSIX", "-DOS_LINUX", "-Irocksdb", "-Irocksdb/include"]
# With an argument, it clears the features that the compiler's runtime has detected.
PROGRAM = """
#include <cstdio>
#include "util/crc32c.h"
extern "C" unsigned __cpu_model[4];
int main(int count, char**) {
  using namespace rocksdb::crc32c;
  if (count > 1) __cpu_model[3] = 0;
  printf("%x,%x,%s", Value("123456789", 9), Value(std::string(9999, 'x').data(), 9999), IsFastCrc32Supported().c_str());
}"""


@unittest.skipUnless(platform.machine() == "x86_64", "only x86-64 chooses at run time")
class Checksums(unittest.TestCase):
    def test_both_implementations_agree(self):
        metadata = ["cargo", "metadata", "--locked", "--format-version=1", "--filter-platform=x86_64-unknown-linux-gnu"]
        packages = json.loads(subprocess.check_output(metadata, cwd=ROOT))["packages"]
        (source,) = [Path(package["manifest_path"]).parent for package in packages if package["name"] == "librocksdb-sys"]
        folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        (folder / "main.cc").write_text(PROGRAM)

        shipped = os.environ | {"PATH": f"{ROOT}/.ci/bin:{os.environ['PATH']}"}
        subprocess.check_call(["c++", *FLAGS, "-o", folder / "crc.o", "-c", "rocksdb/util/crc32c.cc"], cwd=source, env=shipped)
        subprocess.check_call(["c++", *FLAGS, "-o", folder / "crc", folder / "main.cc", folder / "crc.o"], cwd=source)

        chosen = subprocess.check_output([folder / "crc"], text=True).split(",")
        portable = subprocess.check_output([folder / "crc", "portable"], text=True).split(",")
        self.assertEqual(portable, ["e3069283", chosen[1], "Not supported on x86"])
        self.assertEqual(chosen[0], "e3069283")
        self.assertEqual(chosen[2].startswith("Supported"), "pclmulqdq" in Path("/proc/cpuinfo").read_text())
