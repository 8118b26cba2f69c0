# The targets that package, install and release Cresset. The Makefile includes this file.
.PHONY: site-tools site package install release-keys release test-release

# BIN=DIRECTORY packages or installs programs that are already built.
BIN ?= $(OPTIMISED_BIN)
PREFIX ?= /usr/local
DIST := dist
SITE := $(DIST)/site
BUILD_UNLESS_GIVEN := $(if $(filter file,$(origin BIN)),optimised)

# Set-up needs Rust, and somebody who only edits the manual may have none.
site-tools:
	@/usr/bin/python3 -c 'import mkdocs, pymdownx' 2>/dev/null || ./.ci/setup mkdocs python3-pymdownx

site: site-tools ## the manual with search, for offline use, in dist/site/
	@deploy/package/site/build.py "$(SITE)"

package: site-tools $(BUILD_UNLESS_GIVEN) ## Debian packages, a tarball and SBOMs in dist/, unsigned; earlier packages move to dist/earlier/
	@for file in "$(DIST)"/cresset*.deb; do [ ! -e "$$file" ] || { mkdir -p "$(DIST)/earlier" && mv "$$file" "$(DIST)/earlier/"; } || exit; done
	deploy/package/build "$(BIN)" "$(DIST)"

install: $(BUILD_UNLESS_GIVEN) ## install below PREFIX (default /usr/local)
	for part in cresset cresset-pki cresset-audit; do DESTDIR="$(DESTDIR)" PREFIX="$(PREFIX)" deploy/package/stage "$(BIN)" $$part || exit; done

release-keys: ## new signing keys in KEYS=DIRECTORY
	@./.ci/verifier-python -B deploy/package/signatures.py generate "$(or $(KEYS),$(error name a new directory with KEYS=DIRECTORY))"
	@sha256sum "$(KEYS)"/*.pub

# No prerequisites: the script first removes the previous release, and builds only after its checks.
release: ## package and sign with KEYS=DIRECTORY, into dist/release/
	@deploy/package/release "$(DIST)" "$(KEYS)" "$(BIN)" $(BUILD_UNLESS_GIVEN)

test-release: ## a release with throw-away keys verifies, and runs the demo in a Debian without a compiler (root)
	@deploy/package/test-release
