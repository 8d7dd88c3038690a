"""What all facts are built from: queries, bounded parsers, and the value for something absent."""
