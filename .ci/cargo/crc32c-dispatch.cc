// Chooses RocksDB's CRC32C code at run time. RocksDB itself chooses when it is compiled, so its fast code would stop a hub on a
// processor or virtual machine without SSE4.2 and PCLMULQDQ. `.ci/bin/c++` compiles this in place of `util/crc32c.cc`.

#include "util/crc32c.h"

#define Extend ExtendPortable
#define IsFastCrc32Supported DescribePortable
#include "util/crc32c.cc"
#undef Extend
#undef IsFastCrc32Supported

// The same source, compiled with those instructions.
namespace ROCKSDB_NAMESPACE::crc32c_hardware {
uint32_t Extend(uint32_t crc, const char* data, size_t size);
std::string IsFastCrc32Supported();
}

namespace ROCKSDB_NAMESPACE::crc32c {

static bool HasInstructions() { return __builtin_cpu_supports("sse4.2") && __builtin_cpu_supports("pclmul"); }

uint32_t Extend(uint32_t crc, const char* data, size_t size) {
  return HasInstructions() ? crc32c_hardware::Extend(crc, data, size) : ExtendPortable(crc, data, size);
}

std::string IsFastCrc32Supported() {
  return HasInstructions() ? crc32c_hardware::IsFastCrc32Supported() : DescribePortable();
}

}
