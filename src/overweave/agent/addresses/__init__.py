"""The addresses of projects on a host: pins, translations and holders. The program for projects runs them."""
