# The targets that package and install Cresset. The Makefile includes this file.
.PHONY: package install

# BIN=DIRECTORY packages or installs programs that are already built.
BIN ?= $(OPTIMISED_BIN)
PREFIX ?= /usr/local
BUILD_UNLESS_GIVEN := $(if $(filter file,$(origin BIN)),optimised)

package: $(BUILD_UNLESS_GIVEN) ## Debian packages and a tarball in dist/
	deploy/package/build "$(BIN)" dist

install: $(BUILD_UNLESS_GIVEN) ## install below PREFIX (default /usr/local)
	for part in cresset cresset-pki cresset-audit; do DESTDIR="$(DESTDIR)" PREFIX="$(PREFIX)" deploy/package/stage "$(BIN)" $$part || exit; done
