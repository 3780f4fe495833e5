"""How files reach the bank and come back: folders, SFTP, OpenPGP, packed files and the `kept` folder."""
