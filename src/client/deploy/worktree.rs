//! The client's part of a project's copy in a linked Git worktree: it stores the copy's settings, fills it with the main
//! checkout's data, and keeps one worktree from taking over the project of another.

pub mod data;
pub mod ignored_files;
pub mod owner;
mod repository;
pub mod settings;
