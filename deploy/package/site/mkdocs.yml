# build.py adds the pages, the navigation and the version.
strict: true
use_directory_urls: false

# The themes of MkDocs have a search that does not work from file://.
theme:
  name: null
  custom_dir: theme
  locale: en
  include_search_page: true
  search_index_only: true
