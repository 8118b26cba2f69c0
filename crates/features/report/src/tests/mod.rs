mod bench;
mod concerned;
mod draft;
mod evidence;
mod figures;
mod first_page;
mod languages;
