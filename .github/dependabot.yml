# Proposes newer hashes for the pinned actions, and for the images of the Dockerfiles.
version: 2
updates:
  - package-ecosystem: github-actions
    directories: ["/", "/.github/actions/*"]
    schedule:
      interval: monthly
  - package-ecosystem: docker
    directories: ["/deploy", "/.devcontainer"]
    schedule:
      interval: monthly
